//! `lvsd report`: an archive with the data for a bug report.

mod redact;

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use lvsd::config::{MAX_BYTES, read_limited, text};
use lvsd::daemon;
use lvsd::kernel::nat::nft;
use serde::de::IgnoredAny;
use tokio::process::Command;
use tokio::time::timeout;

use super::{DEFAULT_CONFIG, client};
use redact::Secrets;

use super::output::{print_message, print_remark, print_text};

/// The timeout for each command and each request to the daemon.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The archive's files that hold responses of the daemon, with their API paths.
const REQUESTS: [(&str, &str); 3] =
    [("status.json", "/v1/status"), ("events.json", "/v1/events?all=true"), ("alerts.txt", "/v1/alerts")];

/// The files of the `lvsd report` archive that hold command output, with their commands. `FILE` stands for the configuration file.
const COMMANDS: [(&str, &[&str]); 15] = [
    (
        "versions.txt",
        &[
            "lvsd --version",
            "uname -srvm",
            "grep PRETTY_NAME= /etc/os-release",
            "nft --version",
            "systemctl --version",
        ],
    ),
    // Run lsmod early, because later commands may load modules.
    ("modules.txt", &["lsmod"]),
    ("check.txt", &["lvsd check FILE"]),
    // The differences between the files would have values that are not known to be harmless.
    ("plan.txt", &["lvsd plan --kernel FILE"]),
    ("cib.txt", &["lvsd cib query"]),
    (
        "ipvs.txt",
        &[
            "lvsd ipvs -L -n",
            "lvsd ipvs -L -n --stats",
            "lvsd ipvs -L -n --rate",
            "lvsd ipvs -L --timeout",
            "lvsd ipvs -L --daemon",
        ],
    ),
    ("addresses.txt", &["ip -details address"]),
    ("links.txt", &["ip -details -statistics link"]),
    ("routes.txt", &["ip -4 route show table all", "ip -6 route show table all"]),
    ("rules.txt", &["ip -4 rule", "ip -6 rule"]),
    ("neighbours.txt", &["ip -statistics neighbour"]),
    ("nft.txt", &["nft list ruleset"]),
    (
        "sysctls.txt",
        &[
            "grep -rs . /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv6/conf/all/forwarding /proc/sys/net/ipv4/vs",
            "grep -rs --include=send_redirects --include=rp_filter --include=arp_* . /proc/sys/net/ipv4/conf",
        ],
    ),
    // `systemctl status` would list the arguments of monitors and alert programs.
    (
        "unit.txt",
        &[
            "systemctl show lvsd lvsd-witness --property=Id,LoadState,ActiveState,SubState,Result,ExecMainStatus,NRestarts,\
             ActiveEnterTimestamp,InactiveEnterTimestamp,UnitFileState,NeedDaemonReload,MemoryCurrent,TasksCurrent",
            "systemctl cat lvsd lvsd-witness",
        ],
    ),
    (
        "journal.txt",
        &["journalctl --unit=lvsd --unit=lvsd-witness --lines=5000 --no-pager --output=short-iso-precise"],
    ),
];

#[derive(Args)]
pub(super) struct Options {
    /// The configuration file.
    #[arg(short, long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
    config: PathBuf,
    /// The archive to create, or - for standard output; by default lvsd-report-NODE-TIME.tar.gz.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// A file in the archive that `lvsd report` writes.
struct Entry {
    name: &'static str,
    text: String,
    /// False if some data is missing, in which case `text` gives the reason.
    is_complete: bool,
}

pub(super) fn report(socket: &Path, node: Option<&str>, options: &Options) -> anyhow::Result<ExitCode> {
    let now = Timestamp::now();
    let mut lvsd_options = vec![OsStr::new("--socket"), socket.as_os_str()];
    if let Some(node) = node {
        lvsd_options.extend([OsStr::new("--node"), OsStr::new(node)]);
    }
    let entries = collect(&lvsd_options, socket, &options.config)?;
    let node = daemon::node_name(node)?.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
    let name = format!("lvsd-report-{node}-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let archive = pack(&name, &entries, now).context("cannot create the archive")?;

    let path = options.output.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let incomplete: Vec<&str> =
        entries.iter().filter(|entry| !entry.is_complete).map(|entry| entry.name).collect();
    let mut summary = format!(
        "left out: keys, passwords, the state files, the list of connections, and comments and possible secrets in {}\n",
        options.config.display()
    );
    if !incomplete.is_empty() {
        let _ = writeln!(summary, "incomplete, with the reason in the file: {}", incomplete.join(", "));
    }
    summary += "Check the archive before you publish it: it describes your network.";

    if path == Path::new("-") {
        io::stdout().write_all(&archive).context("cannot write to standard output")?;
        print_remark(summary);
    } else {
        write_new(&path, &archive).with_context(|| format!("cannot write {}", path.display()))?;
        print_text(&format!("{}\n", path.display()))?;
        print_message(summary)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes a file that only its owner can read. An existing file may be readable by others, so it is not replaced.
fn write_new(path: &Path, content: &[u8]) -> io::Result<()> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?.write_all(content)
}

fn pack(directory: &str, entries: &[Entry], now: Timestamp) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for Entry { name, text, .. } in entries {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now.as_second().try_into().unwrap_or_default());
        archive.append_data(&mut header, format!("{directory}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()
}

async fn fetch(daemon: &client::Daemon, path: &str) -> anyhow::Result<String> {
    let answer = daemon.text(path).await?;
    // An earlier release refuses a new parameter in plain text.
    if let Some((plain_path, _)) = path.split_once('?')
        && serde_json::from_str::<IgnoredAny>(&answer).is_err()
    {
        return daemon.text(plain_path).await;
    }
    Ok(answer)
}

fn collect(lvsd_options: &[&OsStr], socket: &Path, config: &Path) -> anyhow::Result<Vec<Entry>> {
    let (file, secrets) = configuration(config);
    let mut entries = vec![file];
    for (name, path) in REQUESTS {
        let answer =
            client::converse(socket, async |daemon| client::within(TIMEOUT, fetch(daemon, path)).await);
        let is_complete = answer.is_ok();
        let text = answer.unwrap_or_else(|error| format!("{error:#}\n"));
        entries.push(Entry { name, text: secrets.redact(&text), is_complete });
    }

    for (name, commands) in COMMANDS {
        let mut entry = Entry { name, text: String::new(), is_complete: true };
        for command in commands {
            let output = client::block_on(async { Ok(run(command, lvsd_options, config).await) })?;
            let _ = writeln!(entry.text, "$ {command}\n{}", secrets.redact(&output.text));
            entry.is_complete &= output.is_complete;
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// Returns the redacted configuration file for the report, and the secrets that were removed from it.
fn configuration(path: &Path) -> (Entry, Secrets) {
    let name = "lvsd.toml";
    let reason = match read_limited(path, MAX_BYTES) {
        Ok(bytes) => match redact::config(&text::readable(&text::decode(&bytes))) {
            Some((text, secrets)) => return (Entry { name, text, is_complete: true }, secrets),
            None => "left out, because it is not valid TOML; see check.txt".to_owned(),
        },
        Err(error) => error.to_string(),
    };
    let text = format!("# {}: {reason}\n", path.display());
    (Entry { name, text, is_complete: false }, Secrets::default())
}

struct CommandOutput {
    text: String,
    /// Whether the command produced a result.
    is_complete: bool,
}

impl CommandOutput {
    fn failed(text: String) -> Self {
        Self { text, is_complete: false }
    }
}

/// Runs a line of [`COMMANDS`]. `lvsd_options` are the global options for lvsd's own commands.
async fn run(line: &str, lvsd_options: &[&OsStr], config: &Path) -> CommandOutput {
    let mut words = line.split(' ');
    let mut command = match words.next().unwrap_or_default() {
        "lvsd" => {
            // /proc/self/exe works even if an upgrade has replaced the binary.
            let mut command = Command::new("/proc/self/exe");
            command.arg0("lvsd").args(lvsd_options);
            command
        }
        program => Command::new(program),
    };
    for word in words {
        if word == "FILE" {
            command.arg(config);
        } else {
            command.arg(word);
        }
    }
    command.env("PATH", nft::search_path()).env("LC_ALL", "C.UTF-8").env("NO_COLOR", "1");
    command.stdin(Stdio::null()).kill_on_drop(true);

    let output = match timeout(TIMEOUT, command.output()).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => return CommandOutput::failed(format!("cannot be started: {error}\n")),
        Err(_) => return CommandOutput::failed(format!("did not end within {TIMEOUT:?}\n")),
    };
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    text += &String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        let _ = writeln!(text, "({})", output.status);
    }
    // Some commands, such as `lvsd plan`, report a valid result with a non-zero exit status.
    let is_complete = output.status.success() || !output.stdout.is_empty();
    CommandOutput { text, is_complete }
}
