//! Answers of realservers. A real check talks to a server on the loopback interface, which sends the input.
//!
//! The first line of an input names one of the `checks`, and the rest is the `script` of the server:
//!
//! ```text
//! smtp
//! 220 hello\r\n<pause>250-a line<repeat>250-without end\r\n
//! ```

mod checks;
mod script;
mod server;

use std::num::NonZeroU32;
use std::sync::LazyLock;
use std::time::Duration;

use healthcheck::{CheckContext, CheckId, CheckTiming, Code, Monitor, Origin, Outcome, Prober};
use tokio::runtime::Builder;
use tokio::sync::mpsc;

pub use self::checks::NAMES;
use self::script::Script;
use self::server::Server;

/// The server always ends, so only a check that waits or computes in vain reaches this timeout.
const TIMEOUT: Duration = Duration::from_secs(60);

static PROBER: LazyLock<Prober> = LazyLock::new(|| Prober::new(1));

/// Runs the check that `input` names. It must end with one printable line. Returns `None` if there is no such check.
pub fn check(input: &[u8]) -> Option<Outcome> {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let name = str::from_utf8(parts.next()?).ok()?;
    let answer = parts.next()?;
    let (check, transport) = checks::named(name, answer)?;

    let once = NonZeroU32::MIN;
    let pace = CheckTiming {
        interval: TIMEOUT,
        fast_interval: TIMEOUT,
        down_interval: TIMEOUT,
        rise: once,
        fall: once,
    };
    let monitor =
        Monitor { check, address: None, port: None, origin: Origin::default(), timeout: TIMEOUT, pace };
    let (reports, _receiver) = mpsc::channel(1);
    let context = CheckContext::new(CheckId::default(), reports);

    // The tasks that close connections end with the runtime.
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let outcome = runtime.block_on(async {
        let server = Server::bind().await;
        let address = server.address();
        tokio::select! {
            biased;
            outcome = PROBER.check(address, &monitor, context) => outcome,
            never = server.serve(transport, Script::new(answer)) => match never {},
        }
    });

    assert!(!matches!(outcome.code, Code::L4Timeout | Code::L6Timeout | Code::L7Timeout), "{outcome:?}");
    assert!(outcome.took < TIMEOUT / 4, "{outcome:?}");
    assert!(outcome.detail.len() <= Outcome::MAX_DETAIL, "{outcome:?}");
    assert!(!outcome.detail.contains(char::is_control), "{outcome:?}");
    // A panic in the background becomes a result.
    assert!(!outcome.detail.contains(" panicked with "), "{outcome:?}");
    Some(outcome)
}
