//! Sets up the daemon's log output and its level filter.

mod filter;
mod journal;
mod stderr;
#[cfg(test)]
mod tests;

use std::env;
use std::io;
use std::sync::OnceLock;

use nix::sys::stat::fstat;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, registry, reload};

use filter::Filter;
use journal::Journal;
use stderr::Queue;

/// The environment variable with the log filter.
const VARIABLE: &str = "LVSD_LOG";

/// The log filter of this process. There is one log, as `tracing` has one global subscriber.
static FILTER: OnceLock<reload::Handle<Filter, Registry>> = OnceLock::new();

/// The queue of the thread that writes to standard error. Not set if the journal gets the log.
static QUEUE: OnceLock<Queue> = OnceLock::new();

/// Starts the log: in the journal with fields if standard error is connected to it, otherwise as text on standard error.
pub fn start(colour: bool) {
    let (filter, filter_error) = match env::var_os(VARIABLE).map(|text| parse(&text.to_string_lossy())) {
        Some(Ok(filter)) => (filter, None),
        Some(Err(error)) => (default_filter(), Some(error)),
        None => (default_filter(), None),
    };
    let (filter, handle) = reload::Layer::new(Filter(filter));

    let journal = if is_journal() { Journal::new(journal::SOCKET).ok() } else { None };
    let text = fmt::layer().with_ansi(colour).with_target(false);
    let output = match journal {
        Some(journal) => journal.boxed(),
        None => match Queue::start(io::stderr()) {
            Ok(queue) => {
                let queue = QUEUE.get_or_init(|| queue);
                text.with_writer(|| queue.clone()).boxed()
            }
            Err(_) => text.with_writer(io::stderr).boxed(),
        },
    };

    registry().with(filter).with(output).init();
    let _ = FILTER.set(handle);
    if let Some(error) = filter_error {
        tracing::warn!("{VARIABLE} is ignored: {error}");
    }
}

fn default_filter() -> Targets {
    Targets::new().with_default(LevelFilter::INFO)
}

/// Why the log filter cannot be read or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error(
        "{0:?} is not a log level; write error, warn, info, debug, trace or off. For single modules, write for example \
         info,lvsd::cluster=debug"
    )]
    Invalid(String),
    #[error("this process has no log")]
    NoLog,
}

/// Returns the current log filter.
pub fn filter() -> Result<String, FilterError> {
    let handle = FILTER.get().ok_or(FilterError::NoLog)?;
    handle.with_current(|filter| filter.0.to_string()).map_err(|_| FilterError::NoLog)
}

/// Replaces the log filter until the process ends.
pub fn set_filter(text: &str) -> Result<(), FilterError> {
    let filter = parse(text)?;
    let handle = FILTER.get().ok_or(FilterError::NoLog)?;
    handle.reload(Filter(filter)).map_err(|_| FilterError::NoLog)
}

/// Parses a log filter, a list of `LEVEL` and `MODULE=LEVEL`. [`Targets`] would also accept a misspelt level, as the name of a module.
fn parse(text: &str) -> Result<Targets, FilterError> {
    let mut filter = Targets::new();
    for directive in text.split(',').map(str::trim) {
        let invalid = || FilterError::Invalid(directive.to_owned());
        match directive.split_once('=') {
            None => {
                let level = parse_level(directive).ok_or_else(invalid)?;
                filter = filter.with_default(level);
            }
            Some(("", _)) => return Err(invalid()),
            Some((module, level)) => {
                let level = parse_level(level).ok_or_else(invalid)?;
                filter = filter.with_target(module, level);
                filter = filter.with_targets(current_names(module).map(|name| (name, level)));
            }
        }
    }
    Ok(filter)
}

/// Accepts only the names of levels. [`LevelFilter`] would also accept numbers and an empty text.
fn parse_level(text: &str) -> Option<LevelFilter> {
    let is_word = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphabetic());
    if is_word { text.parse().ok() } else { None }
}

/// Waits a moment until the log is written. Call it before the process ends.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.drain();
    }
}

/// Prints why the process ends to standard error.
pub fn print_error(error: &str) {
    flush();
    if is_journal() {
        journal::print(journal::ERROR, error);
    } else {
        eprintln!("lvsd: {error}");
    }
}

/// Whether standard error is connected to the journal. `JOURNAL_STREAM` also stays set in processes with another standard error, so
/// it contains the device and the inode.
///
/// Source: systemd.exec(5).
#[must_use]
pub fn is_journal() -> bool {
    let Ok(stream) = env::var("JOURNAL_STREAM") else {
        return false;
    };
    fstat(io::stderr()).is_ok_and(|file| stream == format!("{}:{}", file.st_dev, file.st_ino))
}

/// The modules with log messages that earlier releases had in other places. Filters with the former names keep working.
const MOVED_MODULES: [(&str, &str); 13] = [
    ("events", "support::events"),
    ("liveness", "support::watchdog"),
    ("log", "support::log"),
    ("nat", "kernel::nat"),
    ("state", "reconcile::state"),
    ("sync", "cluster::sync"),
    ("sync", "cluster::peers"),
    ("tls", "api::tls"),
    ("cluster::addresses", "cluster::takeover::addresses"),
    ("cluster::adopt", "cluster::takeover::adopt"),
    ("cluster::neighbours", "cluster::takeover::neighbours"),
    ("cluster::stale", "cluster::takeover::stale"),
    ("kernel::conflicts", "kernel::neighbour"),
];

fn current_names(module: &str) -> impl Iterator<Item = String> {
    MOVED_MODULES.iter().filter_map(move |(former, current)| {
        let suffix = module.strip_prefix("lvsd::")?.strip_prefix(former)?;
        Some(format!("lvsd::{current}{suffix}"))
    })
}
