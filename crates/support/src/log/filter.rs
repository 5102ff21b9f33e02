//! Applies a log filter to the modules of all crates, under the names that operators know.
//!
//! `tracing` names a message after its crate and module, such as `cluster::driver`. In a filter, that module is `lvsd::cluster::driver`.

use std::borrow::Cow;

use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::Context;

/// The beginning of a message's target, and what a filter has in its place.
const NAMES: [(&str, &str); 9] = [
    ("alert", "lvsd::alert"),
    ("balancer", "lvsd"),
    ("cluster", "lvsd::cluster"),
    ("doctor", "lvsd::doctor"),
    ("kernel", "lvsd::kernel"),
    ("model", "lvsd::model"),
    ("status", "lvsd::status"),
    ("support", "lvsd::support"),
    ("lvsd::daemon::stale_vips", "lvsd::cluster::takeover::stale"),
];

fn name_in_filters(target: &str) -> Cow<'_, str> {
    for (module, name) in NAMES {
        if let Some(rest) = target.strip_prefix(module)
            && (rest.is_empty() || rest.starts_with("::"))
        {
            return format!("{name}{rest}").into();
        }
    }
    target.into()
}

pub(super) struct Filter(pub(super) Targets);

impl Filter {
    fn allows(&self, message: &Metadata<'_>) -> bool {
        self.0.would_enable(&name_in_filters(message.target()), message.level())
    }
}

impl<S: Subscriber> Layer<S> for Filter {
    /// `tracing` stores the answer for each place in the code, so a message costs no translation of its name.
    fn register_callsite(&self, message: &'static Metadata<'static>) -> Interest {
        if self.allows(message) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, message: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.allows(message)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Layer::<S>::max_level_hint(&self.0)
    }
}
