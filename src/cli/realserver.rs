//! `lvsd realserver`.

mod setup;
mod wait;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use lvsd::api::{OverrideQuery, OverrideReply, RealserverState, parse_duration};
use lvsd::director::RealserverQuery;
use lvsd::support::format::printable;

use super::client::{Daemon, converse};
use super::countdown;
use super::output::{Format, exit_status, print_json, print_message, print_remark};
use super::{list, names};
use wait::{Goal, Wait};

#[derive(Subcommand)]
pub(super) enum Command {
    /// List the realservers with their states.
    List {
        /// The name of the service; by default all services.
        service: Option<String>,
        #[command(flatten)]
        format: Format,
    },
    /// Send no new clients to a realserver; open connections and persistent clients stay.
    ///
    /// Exit status: 0 done, 1 refused, 2 drained, but still in use at the timeout.
    #[command(allow_missing_positional = true)]
    Drain {
        #[command(flatten)]
        removal: Removal,
        /// Wait until the directors that forward have no open connection to it. Half-closed connections do not count.
        #[arg(long, conflicts_with = "local")]
        wait: bool,
        #[command(flatten)]
        patience: Patience,
    },
    /// Take a realserver out of service at once; its connections end.
    #[command(allow_missing_positional = true)]
    Disable(Removal),
    /// End all overrides of a realserver: the file and the checks decide again.
    ///
    /// Exit status: 0 done, 1 refused, 2 enabled, but not serving at the timeout.
    #[command(allow_missing_positional = true)]
    Enable {
        #[command(flatten)]
        realserver: Realserver,
        /// Wait until it has passed a new check and serves, on the directors that forward.
        #[arg(long, conflicts_with = "local")]
        wait: bool,
        #[command(flatten)]
        patience: Patience,
    },
    /// Give a realserver another weight than the file does.
    #[command(override_usage = "lvsd realserver weight [OPTIONS] [SERVICE] <REALSERVER> <WEIGHT>")]
    Weight {
        /// The name of the service, by default all; the realserver, as for `drain`; and its weight.
        #[arg(num_args = 2..=3, required = true, value_name = "ARGUMENT")]
        words: Vec<String>,
        #[command(flatten)]
        common: Common,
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
    /// The name or address of the realserver, as in `lvsd status`, or SERVICE/REALSERVER.
    #[arg(value_name = "REALSERVER")]
    name: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
pub(super) struct Removal {
    #[command(flatten)]
    realserver: Realserver,
    #[command(flatten)]
    limit: Limit,
    /// Refuse unless N other realservers serve in each of its services.
    #[arg(long, value_name = "N")]
    keep: Option<usize>,
}

#[derive(Args)]
pub(super) struct Patience {
    /// Stop waiting after this time, for example 5m; by default never. The command stays in force.
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = parse_duration)]
    timeout: Option<Duration>,
}

#[derive(Args)]
pub(super) struct Common {
    /// Only on this director.
    #[arg(long)]
    local: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(super) struct Limit {
    /// End it after this time, for example 2h.
    #[arg(long = "for", value_name = "TIME", value_parser = |text: &str| parse_duration(text).map(|_| text.to_owned()))]
    duration: Option<String>,
}

pub(super) fn run(socket: &Path, command: Command) -> anyhow::Result<ExitCode> {
    let action = match command {
        Command::List { service, format } => return list::realservers(socket, service, format),
        Command::Setup(options) => return setup::setup(&options.with_plain_names()?),
        Command::Drain { removal, wait, patience } => {
            let mut action = removal.action(RealserverState::Drain)?;
            if wait {
                action.wait = Some(Wait { goal: Goal::Unused, timeout: patience.timeout });
            }
            action
        }
        Command::Disable(removal) => removal.action(RealserverState::Disable)?,
        Command::Enable { realserver, wait, patience } => {
            let mut action = realserver.action()?;
            if wait {
                action.wait = Some(Wait { goal: Goal::Serving, timeout: patience.timeout });
            }
            action
        }
        Command::Weight { words, common, limit } => weight_action(words, common, limit)?,
    };
    converse(socket, async |daemon| action.run(daemon).await)
}

/// Reads the words `[SERVICE] REALSERVER WEIGHT` from the end, since the first is optional.
fn weight_action(mut words: Vec<String>, common: Common, limit: Limit) -> anyhow::Result<Action> {
    let weight_text = words.pop().unwrap_or_default();
    let name = words.pop().unwrap_or_default();
    let service = words.pop();
    let Ok(weight) = weight_text.parse() else {
        bail!("{weight_text:?} is not a weight; end the command with a number, such as 10");
    };

    let mut action = Realserver { service, name, common }.action()?;
    action.query.weight = Some(weight);
    action.query.duration = limit.duration;
    Ok(action)
}

impl Realserver {
    /// The action that ends all overrides.
    fn action(self) -> anyhow::Result<Action> {
        let RealserverQuery { service, realserver } = names::realserver(self.service, self.name)?;
        let Common { local, json } = self.common;
        let query = OverrideQuery {
            service,
            realserver,
            state: None,
            weight: None,
            duration: None,
            local,
            keep: None,
            dry_run: false,
        };
        Ok(Action { query, wait: None, json })
    }
}

impl Removal {
    fn action(self, state: RealserverState) -> anyhow::Result<Action> {
        let mut action = self.realserver.action()?;
        action.query.state = Some(state);
        action.query.duration = self.limit.duration;
        action.query.keep = self.keep;
        Ok(action)
    }
}

/// A request to the daemon, what to wait for afterwards, and the format of its result.
struct Action {
    query: OverrideQuery,
    wait: Option<Wait>,
    json: bool,
}

impl Action {
    async fn run(self, daemon: &Daemon) -> anyhow::Result<ExitCode> {
        let Self { query, wait, json } = self;
        let target = RealserverQuery { service: query.service.clone(), realserver: query.realserver.clone() };
        if wait.is_some() {
            wait::check_support(daemon, &target).await?;
        }
        // The other commands add capacity, and must not wait during an outage.
        if query.state.is_some() || query.weight == Some(0) {
            countdown::announce(daemon, "/v1/realserver", &query).await;
        }

        let OverrideReply { done, message, warnings } =
            daemon.post_as_user("/v1/realserver", &query, Vec::new()).await?;
        if !json {
            if done {
                print_message(&message)?;
            } else {
                print_remark(&message);
            }
        }
        for warning in &warnings {
            print_remark(format_args!("warning: {warning}"));
        }

        let waited = match wait {
            Some(wait) if done => Some(wait.run(daemon, &target).await?),
            _ => None,
        };
        if json {
            print_json(
                &serde_json::json!({ "done": done, "message": message, "warnings": warnings, "wait": waited }),
            )?;
        } else if let Some(waited) = &waited {
            print_message(printable(&waited.message))?;
        }
        let has_timed_out = waited.is_some_and(|waited| !waited.done);
        Ok(if has_timed_out { ExitCode::from(2) } else { exit_status(done) })
    }
}
