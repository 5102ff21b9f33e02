//! Mail and webhooks reach their recipients.

pub(crate) mod notifications;
pub(crate) mod webhooks;
