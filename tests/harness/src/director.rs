//! A director: lvsd on a node, with its own configuration file.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs,
    io::{self, Read, Write},
    os::unix::{fs::PermissionsExt, net::UnixStream},
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Output},
    time::Duration,
};

use fixtures::repository;
use jiff::Timestamp;
use nix::sys::signal::Signal;
use serde::Deserialize;
use serde_json::Value;

use crate::network::{Node, Process};
use crate::wait::until;

/// The program that `scripts/test` builds, and copies into the guest.
pub const LVSD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/debug/lvsd");

/// The program of a release, which `build_releases` in scripts/build.sh provides.
pub fn release_program(commit: &str) -> PathBuf {
    repository().join("target/lab/releases").join(commit)
}

/// Writes the file `authkeys` of a node, with the key that all nodes of the lab share.
pub fn write_keys(node: &Node) {
    let path = node.directory().join("authkeys");
    fs::write(&path, "auth 1\n1 sha256 the laboratory's own secret\n").expect("a writable directory");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("an own file");
}

/// lvsd on a node. Dropping it sends SIGKILL.
pub struct Director {
    node: Node,
    daemon: Option<Process>,
    environment: Vec<(&'static str, PathBuf)>,
    /// The command that starts lvsd, without its arguments.
    program: Vec<OsString>,
    /// The program of all other commands.
    lvsd: PathBuf,
    /// The command that shows lvsd the ID of another boot, if any.
    boot: Vec<OsString>,
}

/// An event, as the API reports it.
#[derive(Clone, Debug, Deserialize)]
pub struct Event {
    pub at: Timestamp,
    pub kind: String,
    pub object: String,
    pub what: String,
    pub cause: String,
}

impl Director {
    /// Starts lvsd with this file and waits until it is ready.
    pub fn start(node: &Node, config: &str) -> Self {
        let mut director = Self::new(node, config);
        director.start_again();
        director
    }

    /// Writes the file without starting lvsd.
    pub fn new(node: &Node, config: &str) -> Self {
        if env::var_os("LVSD_LAB_CAPTURE").is_none_or(|value| value != "0") {
            node.capture();
        }
        let director = Self {
            node: node.clone(),
            daemon: None,
            environment: Vec::new(),
            program: vec![LVSD.into()],
            lvsd: LVSD.into(),
            boot: Vec::new(),
        };
        director.write(config);
        director
    }

    /// Sets an environment variable for later starts.
    pub fn set_env(&mut self, name: &'static str, value: &Path) {
        self.environment.push((name, value.to_owned()));
    }

    /// Runs lvsd through this command from the next start on.
    pub fn start_through(&mut self, command: &[&str]) {
        self.program = command.iter().chain(&[LVSD]).map(OsString::from).collect();
    }

    /// Shows the installed program the ID of another boot, the daemon from its next start on. Otherwise all nodes have the ID of the guest.
    pub fn use_new_boot_id(&mut self) {
        let file = self.node.directory().join("boot_id");
        fs::write(&file, fs::read("/proc/sys/kernel/random/uuid").expect("a random ID")).expect("a file");
        let mount = format!("mount --bind {} /proc/sys/kernel/random/boot_id; exec \"$@\"", file.display());
        self.boot = ["unshare", "--mount", "sh", "-ec", &mount, "sh"].map(OsString::from).into();
        self.program.clone_from(&self.boot);
        self.program.push(self.lvsd.clone().into());
    }

    /// Runs another file with the program from the next start on, as after an upgrade.
    pub fn upgrade(&mut self) {
        let program = self.node.directory().join("lvsd");
        fs::copy(LVSD, &program).expect("the lab's directory is writable");
        self.install(&program);
    }

    /// Runs this version of lvsd from the next start on, and for all commands.
    pub fn install(&mut self, program: &Path) {
        self.program = vec![program.into()];
        self.lvsd = program.into();
    }

    /// Starts lvsd again after it was stopped.
    pub fn start_again(&mut self) {
        self.start_with(&[]);
    }

    /// Starts lvsd with additional arguments.
    pub fn start_with(&mut self, arguments: &[&str]) {
        self.launch(arguments);
        self.wait_ready();
    }

    /// Starts lvsd without waiting until it is ready.
    pub fn launch(&mut self, arguments: &[&str]) {
        let mut command = self.command(&self.program[0]);
        command.args(&self.program[1..]).args(self.run_arguments()).args(arguments);
        self.daemon = Some(self.node.spawn("lvsd", command));
    }

    /// Runs lvsd, which must fail to start, and returns its error message.
    #[track_caller]
    pub fn startup_error(&self, prefix: &[&str]) -> String {
        error_message(&self.failed_start(prefix))
    }

    /// Starts lvsd and waits until it ends.
    pub fn failed_start(&self, prefix: &[&str]) -> Output {
        let mut command = self.command("timeout");
        command.arg("60").args(prefix).arg(LVSD).args(self.run_arguments());
        self.node.enter(|| command.output()).expect("timeout can be started")
    }

    /// Sends a signal and waits until lvsd has exited.
    pub fn stop(&mut self, signal: Signal) -> ExitStatus {
        let mut daemon = self.daemon.take().expect("lvsd runs");
        daemon.signal(signal);
        daemon.wait()
    }

    /// Writes a new file and reloads it.
    pub fn reload(&self, config: &str) -> Output {
        self.write(config);
        self.lvsd(["reload"])
    }

    /// Runs an lvsd command against this daemon.
    pub fn lvsd<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> Output {
        let mut command = self.client(arguments);
        self.node.enter(|| command.output()).expect("lvsd can be started")
    }

    fn client<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> Command {
        let mut words = self.boot.iter().map(OsString::as_os_str).chain([self.lvsd.as_os_str()]);
        let mut command = self.command(words.next().expect("a program"));
        command.args(words).arg("--socket").arg(self.socket()).args(arguments);
        command
    }

    /// Kills the command with the words of `line` after a delay. Returns its exit status if it has ended before.
    pub fn kill_after(&self, delay: Duration, line: &str) -> Option<i32> {
        let mut command = self.client(line.split(' '));
        let mut child = self.node.enter(|| command.spawn()).expect("lvsd can be started");
        std::thread::sleep(delay);
        child.kill().and_then(|()| child.wait()).expect("a child process").code()
    }

    /// Runs the command with the words of `line`, which must end with this exit status. Returns standard output, then standard error.
    #[track_caller]
    pub fn expect_exit(&self, status: i32, line: &str) -> String {
        let output = self.lvsd(line.split(' '));
        assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8 output")
    }

    /// Runs a command that only talks to the daemon on a pseudo-terminal, so wide that no line wraps. It must succeed. Returns what the
    /// terminal shows.
    #[track_caller]
    pub fn on_terminal(&self, line: &str) -> String {
        let output = self.on_terminal_of(10_000, line);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("UTF-8 output")
    }

    /// Runs a command on a pseudo-terminal without colours. `stdout` is what the terminal shows.
    pub fn on_terminal_of(&self, columns: usize, line: &str) -> Output {
        let line = format!("{LVSD} --socket {} {line}", self.socket().display());
        let mut script = Command::new("script");
        // The pseudo-terminal reports no size, so lvsd reads the variable.
        script.args(["-qec", &line, "/dev/null"]).env("COLUMNS", columns.to_string()).env("NO_COLOR", "1");
        self.node.enter(|| script.output()).expect("script is installed")
    }

    /// Runs `lvsd plan` with the daemon's file.
    pub fn plan(&self) -> Output {
        let config = self.config();
        self.lvsd(["plan", config.to_str().expect("a UTF-8 path")])
    }

    /// Returns the output of `lvsd events`, oldest event first.
    pub fn events_from_cli(&self) -> Vec<Value> {
        let output = self.lvsd(["events", "--json"]);
        let lines = String::from_utf8_lossy(&output.stdout);
        lines.lines().map(|line| serde_json::from_str(line).expect("an event is a line of JSON")).collect()
    }

    /// Returns all events, oldest first. Does not start a program, which would be slow.
    pub fn events(&self) -> Vec<Event> {
        let (status, events) = self.request("GET", "/v1/events").expect("lvsd answers");
        assert_eq!(status, 200, "{events}");
        serde_json::from_str(&events).expect("events are JSON")
    }

    /// Reloads without starting a program.
    pub fn request_reload(&self) {
        let (status, verdict) = self.request("POST", "/v1/reload").expect("lvsd answers");
        assert_eq!(status, 200, "{verdict}");
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.node.log("lvsd")).unwrap_or_default()
    }

    pub fn wait_ready(&mut self) {
        until("lvsd is ready", || {
            assert_eq!(self.daemon.as_mut().and_then(Process::exited), None, "lvsd ended");
            self.is_ready()
        });
    }

    fn is_ready(&self) -> bool {
        self.request("GET", "/readyz").is_ok_and(|(status, _)| status == 200)
    }

    /// Sends a request to the daemon's socket and returns the status and the body of the response.
    pub fn request(&self, method: &str, path: &str) -> io::Result<(u16, String)> {
        self.request_with_body(method, path, "")
    }

    /// Sends a request with a body.
    pub fn request_with_body(&self, method: &str, path: &str, body: &str) -> io::Result<(u16, String)> {
        let stream = UnixStream::connect(self.socket())?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        exchange(stream, &format!("{method} {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()))
    }

    pub fn signal(&self, signal: Signal) {
        self.daemon.as_ref().expect("lvsd runs").signal(signal);
    }

    pub fn id(&self) -> u32 {
        self.daemon.as_ref().expect("lvsd runs").id()
    }

    /// Waits until lvsd exits by itself.
    pub fn wait(&mut self) -> ExitStatus {
        self.daemon.take().expect("lvsd runs").wait()
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env("STATE_DIRECTORY", self.node.directory());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    fn run_arguments(&self) -> [PathBuf; 5] {
        ["run".into(), "-c".into(), self.config(), "--socket".into(), self.socket()]
    }

    pub fn write(&self, config: &str) {
        fs::write(self.config(), config).expect("the lab's directory is writable");
    }

    pub fn config(&self) -> PathBuf {
        self.node.directory().join("lvsd.toml")
    }

    pub fn socket(&self) -> PathBuf {
        self.node.directory().join("lvsd.sock")
    }

    pub fn state(&self) -> PathBuf {
        self.node.directory().join("state.json")
    }
}

/// Returns the error message of a command that must have failed with exit status 1 and printed nothing else.
#[track_caller]
pub fn error_message(output: &Output) -> String {
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{message}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "");
    message
}

/// Sends an HTTP request, and returns the status and the body of the answer.
pub(crate) fn exchange(mut stream: impl Read + Write, request: &str) -> io::Result<(u16, String)> {
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok((status.ok_or(io::ErrorKind::InvalidData)?, body.to_owned()))
}
