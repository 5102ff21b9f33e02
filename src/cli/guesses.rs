//! Adds the right command to the error about a guessed one. clap suggests only similar spellings.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

/// Commands, each with what users of other programs type in its place.
const GUESSES: &[(&str, &[&str])] = &[
    ("lvsd status", &["show", "list", "ls", "get", "ps", "info", "stat", "stats", "health"]),
    ("lvsd status", &["service", "services", "frontend", "frontends"]),
    ("lvsd status --watch", &["top", "watch", "monitor", "status -w", "status -f", "status --follow"]),
    ("lvsd status NAME", &["describe", "inspect", "why"]),
    ("lvsd events", &["log", "logs", "journal", "alert list"]),
    ("lvsd events --follow", &["tail", "events --watch", "events -w"]),
    ("lvsd events -n 10", &["events --tail", "events --lines", "events --last"]),
    ("lvsd events --level warn", &["events -p", "events --priority", "events --severity"]),
    ("lvsd events --object NAME", &["events --service", "events --realserver", "events --vip"]),
    ("lvsd connections", &["sessions", "conns", "clients"]),
    ("lvsd doctor", &["diagnose", "debug"]),
    ("lvsd check FILE", &["validate", "verify", "test", "configtest", "lint", "-t", "-c", "--config-test"]),
    ("lvsd check --print", &["config", "dump"]),
    ("lvsd plan FILE", &["diff", "dry-run"]),
    ("lvsd import keepalived FILE", &["convert"]),
    ("lvsd rollback", &["undo", "revert"]),
    ("lvsd version", &["-v"]),
    ("lvsd ipvs -L -n", &["ipvsadm", "-L", "-l"]),
    ("lvsd run -c FILE", &["start", "daemon", "-f", "-c", "--config"]),
    ("systemctl start lvsd", &["start"]),
    ("systemctl stop lvsd", &["stop"]),
    ("systemctl restart lvsd", &["restart"]),
    ("lvsd realserver list", &["realservers", "server", "servers", "backend", "backends", "pool", "pools"]),
    ("lvsd realserver list", &["realserver ls", "realserver show", "realserver status"]),
    ("lvsd realserver disable NAME", &["maint", "realserver maint", "realserver down", "realserver stop"]),
    ("lvsd realserver enable NAME", &["undrain", "realserver undrain", "realserver ready", "realserver up"]),
    ("lvsd explain realserver NAME", &["realserver explain", "realserver describe"]),
    ("lvsd apply EDITED_FILE", &["add", "remove", "delete", "edit", "vip add", "vip remove", "vip delete"]),
    ("lvsd apply EDITED_FILE", &["realserver add", "realserver remove", "realserver delete"]),
    ("lvsd vip list", &["vips", "vip ls", "vip show", "vip status"]),
    ("lvsd vip move VIP", &["failover", "switchover", "takeover", "vip failover", "vip migrate"]),
    ("lvsd node list", &["nodes", "members", "peers", "node ls", "node show", "node status"]),
    (
        "lvsd node standby NODE",
        &["failover", "cordon", "node cordon", "node drain", "node disable", "node offline"],
    ),
    ("lvsd node online NODE", &["uncordon", "node uncordon", "node enable", "node unstandby"]),
    ("lvsd explain node NAME", &["node explain", "node describe"]),
    (
        "lvsd cluster status",
        &["quorum", "cluster list", "cluster show", "cluster info", "cluster nodes", "cluster members"],
    ),
    ("lvsd cluster init", &["cluster create", "cluster setup"]),
    ("lvsd cluster token", &["node add", "cluster add"]),
    ("lvsd cluster remove NODE", &["node remove", "node delete", "cluster leave"]),
    ("lvsd cib query", &["cib show", "cib dump"]),
];

pub(super) fn with_tip(mut error: Error, lvsd: &Command, arguments: &[OsString]) -> Error {
    let unknown = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => None,
    };
    let Some(ContextValue::String(unknown)) = unknown else { return error };
    let mut words = known_words(lvsd, arguments, unknown);
    words.push(unknown);
    let commands = meant_commands(lvsd, &words.join(" "));
    if commands.is_empty() {
        return error;
    }

    let tip = format!("try `{}`", commands.join("` or `"));
    error.remove(ContextKind::SuggestedSubcommand);
    error.remove(ContextKind::SuggestedArg);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

/// The names of the subcommands before the unknown word.
fn known_words<'a>(mut command: &'a Command, arguments: &[OsString], unknown: &str) -> Vec<&'a str> {
    let mut words = Vec::new();
    let mut arguments = arguments.iter().skip(1);
    while let Some(argument) = arguments.next()
        && argument != unknown
    {
        if argument == "--socket" || argument == "--node" {
            // The value of a global option can be the name of a command.
            arguments.next();
        } else if let Some(subcommand) = command.find_subcommand(argument) {
            words.push(subcommand.get_name());
            command = subcommand;
        }
    }
    words
}

fn meant_commands(lvsd: &Command, guess: &str) -> Vec<String> {
    let listed = GUESSES.iter().filter(|(_, guesses)| guesses.contains(&guess));
    let mut commands: Vec<_> = listed.map(|(command, _)| (*command).to_owned()).collect();
    if guess.starts_with("events ") && !guess.starts_with("events -") {
        commands.push("lvsd events --object NAME".to_owned());
    }
    // A guess such as `drain` lacks only its first word.
    for parent in lvsd.get_subcommands() {
        if parent.find_subcommand(guess).is_some() {
            commands.push(format!("lvsd {} {guess}", parent.get_name()));
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command;

    fn message(lvsd: &mut Command, guess: &str) -> String {
        let arguments: Vec<_> = format!("lvsd {guess}").split(' ').map(OsString::from).collect();
        let error = lvsd.try_get_matches_from_mut(&arguments).expect_err(guess);
        with_tip(error, lvsd, &arguments).to_string()
    }

    #[test]
    fn each_guess_leads_to_a_valid_command() {
        let mut lvsd = command();
        for (meant, guesses) in GUESSES {
            if meant.starts_with("lvsd ")
                && let Err(error) = lvsd.try_get_matches_from_mut(meant.split(' '))
            {
                assert_eq!(error.kind(), ErrorKind::MissingRequiredArgument, "{meant}");
            }
            for guess in *guesses {
                let message = message(&mut lvsd, guess);
                assert!(message.contains(meant) && !message.contains("similar"), "{guess}: {message}");
            }
        }
    }

    #[test]
    fn the_tip_depends_on_the_commands_before_the_guess() {
        let table = [
            ("drain node", "try `lvsd realserver drain`"),
            ("--socket node drain web1", "try `lvsd realserver drain`"),
            ("node --json drain lb1", "try `lvsd node standby NODE`"),
            ("events web1", "try `lvsd events --object NAME`"),
            ("statsu", "'status'"),
        ];
        let mut lvsd = command();
        for (guess, expected) in table {
            let message = message(&mut lvsd, guess);
            assert!(message.contains(expected), "{guess}: {message}");
        }
    }
}
