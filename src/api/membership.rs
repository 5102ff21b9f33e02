//! The routes of `lvsd cluster`. They are only for root.

use super::openapi::ApiRouter;
use crate::rollout::Rollout;

pub(super) fn router() -> ApiRouter<Rollout> {
    ApiRouter::new()
}
