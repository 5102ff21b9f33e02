//! A change that stops a service or a VIP is refused or reverted.
