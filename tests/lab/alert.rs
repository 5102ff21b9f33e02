//! Mail and webhooks reach their recipients.

mod incidents;
pub(crate) mod notifications;
pub(crate) mod webhooks;
