//! The cost of checking ten thousand realservers on the loopback interface of this machine: `./scripts/bench checks`.

mod loopback;
#[path = "../common/process.rs"]
#[expect(dead_code, reason = "other benchmarks use the rest")]
mod process;
mod server;

use std::error::Error;

type Outcome<T> = Result<T, Box<dyn Error>>;

fn main() -> Outcome<()> {
    if std::env::args().any(|argument| argument == server::SERVE) { server::serve() } else { loopback::run() }
}
