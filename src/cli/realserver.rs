//! `lvsd realserver`.

mod setup;

use std::env;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, Subcommand};
use nix::unistd::{Uid, User};

use super::client::converse;
use super::operator::print;
use crate::api::{OverrideQuery, RealserverState, parse_duration};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Send no new connections to a realserver; existing ones continue.
    #[command(allow_missing_positional = true)]
    Drain(Limited),
    /// Take a realserver out of service at once; its connections end.
    #[command(allow_missing_positional = true)]
    Disable(Limited),
    /// End all overrides of a realserver: the file and the checks decide again.
    #[command(allow_missing_positional = true)]
    Enable(Realserver),
    /// Give a realserver another weight than the file does.
    #[command(override_usage = "lvsd realserver weight [OPTIONS] [SERVICE] <REALSERVER> <WEIGHT>")]
    Weight {
        /// The name of the service, by default all; the realserver, as for `drain`; and its weight.
        #[arg(num_args = 2..=3, required = true, value_name = "ARGUMENT")]
        words: Vec<String>,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        limit: Limit,
    },
    /// Print what a realserver needs for a service, as a shell script, or prepare this machine.
    ///
    /// Direct routing needs the VIP and sysctls for ARP, a tunnel also its device, and NAT a default route through the director. This
    /// reads only the configuration file, and needs no daemon.
    Setup(setup::Options),
}

#[derive(Args)]
pub(super) struct Realserver {
    /// The name of the service; by default all services.
    service: Option<String>,
    /// The name of the realserver, as in `lvsd status`. Without a service, also its address.
    #[arg(value_name = "REALSERVER")]
    name: String,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Args)]
pub(super) struct Limited {
    #[command(flatten)]
    realserver: Realserver,
    #[command(flatten)]
    limit: Limit,
}

#[derive(Args)]
pub(super) struct Scope {
    /// Only on this director.
    #[arg(long)]
    local: bool,
}

#[derive(Args)]
pub(super) struct Limit {
    /// End it after this time, for example 2h.
    #[arg(long = "for", value_name = "TIME", value_parser = |text: &str| parse_duration(text).map(|_| text.to_owned()))]
    duration: Option<String>,
}

pub(super) fn run(socket: &Path, command: Command) -> anyhow::Result<ExitCode> {
    let (Limited { realserver, limit }, state, weight) = match command {
        Command::Setup(options) => return setup::setup(&options),
        Command::Drain(limited) => (limited, Some(RealserverState::Drain), None),
        Command::Disable(limited) => (limited, Some(RealserverState::Disable), None),
        Command::Enable(realserver) => (Limited { realserver, limit: Limit { duration: None } }, None, None),
        Command::Weight { mut words, scope, limit } => {
            let (weight, name) = (words.pop().unwrap_or_default(), words.pop().unwrap_or_default());
            let number = weight.parse().ok();
            let weight = number.with_context(|| {
                format!("{weight:?} is not a weight; end the command with a number, such as 10")
            })?;
            (
                Limited { realserver: Realserver { service: words.pop(), name, scope }, limit },
                None,
                Some(weight),
            )
        }
    };
    let Realserver { service, name, scope: Scope { local } } = realserver;
    let query = OverrideQuery { service, realserver: name, state, weight, duration: limit.duration, local };
    Ok(print(&converse(socket, async |daemon| daemon.post_as(&user(), "/v1/realserver", &query).await)?))
}

/// The name of the invoking user (`SUDO_USER` under sudo), or else the numeric uid.
fn user() -> String {
    let uid = Uid::current();
    let name = env::var("SUDO_USER").ok().or_else(|| Some(User::from_uid(uid).ok()??.name));
    name.filter(|name| name.bytes().all(|byte| byte.is_ascii_graphic())).unwrap_or_else(|| uid.to_string())
}
