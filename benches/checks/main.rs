//! The cost of checking ten thousand realservers on the loopback interface of this machine: `./scripts/bench checks`.

mod loopback;
mod server;

use common::Outcome;

fn main() -> Outcome<()> {
    if std::env::args().any(|argument| argument == server::SERVE) { server::serve() } else { loopback::run() }
}
