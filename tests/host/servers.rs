//! Monitors against Debian's servers, which the tests start on the loopback interface.

mod databases;
mod grpc;
mod long;
mod recipes;

use std::fs::{self, File, Permissions};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use healthcheck::{CheckContext, CheckId, Prober};
use lvsd::config::Config;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid};
use tempfile::TempDir;
use tokio::sync::mpsc;

/// The user and the group of the servers if the tests run as root, which PostgreSQL refuses.
const NOBODY: u32 = 65534;

/// The password in the file `right`. The file `wrong` has another one.
const PASSWORD: &str = "sésame ouvre";

const LOGIN: &str = "user = 'lvsd', password_file = 'right'";
const WRONG_LOGIN: &str = "user = 'lvsd', password_file = 'wrong'";

/// The keys with which a monitor accepts the certificate of the servers.
const TLS: &str = "tls = true, ca = 'cert.pem', sni = 'server.example'";

/// How long a server may take to reach a state.
const PATIENCE: Duration = Duration::from_secs(45);

/// A directory with passwords and a certificate, and the servers that run in it.
struct Site {
    directory: TempDir,
    servers: Vec<Child>,
}

impl Site {
    fn new() -> Self {
        let site = Self { directory: tempfile::tempdir().unwrap(), servers: Vec::new() };
        chown(site.path(), owner(), owner()).unwrap();
        let certified = rcgen::generate_simple_self_signed(["server.example".to_owned()]).unwrap();
        site.write("cert.pem", &certified.cert.pem());
        site.write("key.pem", &certified.signing_key.serialize_pem());
        site.write("right", PASSWORD);
        site.write("wrong", "xyzzy");
        site
    }

    fn path(&self) -> String {
        self.directory.path().display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.directory.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        chown(path, owner(), owner()).unwrap();
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &format!("exec {line}")]).current_dir(self.path()).stdin(Stdio::null());
        command.env_clear().env("PATH", fixtures::server_path());
        if let Some(owner) = owner() {
            command.uid(owner).gid(owner);
        }
        command
    }

    fn run(&self, line: &str) -> String {
        let output = self.shell(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a client that may fail, and returns all its output.
    fn output(&self, line: &str) -> String {
        String::from_utf8(self.shell(&format!("{line} 2>&1")).output().unwrap().stdout).unwrap()
    }

    fn until_prints(&self, line: &str, text: &str) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let output = self.output(line);
            if output.contains(text) {
                return;
            }
            assert!(Instant::now() < deadline, "{line}: {output}\n{}", self.log());
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    fn start(&mut self, line: &str) {
        let log = File::options().create(true).append(true).open(self.directory.path().join("log")).unwrap();
        self.servers.push(self.shell(line).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    fn stop(&mut self) {
        for mut server in self.servers.drain(..).rev() {
            let _ = kill(Pid::from_raw(server.id().cast_signed()), Signal::SIGTERM);
            let _ = server.wait();
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap()
    }

    /// Runs a monitor with these keys once, and returns the code and the detail.
    async fn check(&self, port: u16, keys: &str) -> String {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let text = format!(
            "[[service]]\nname = 's'\naddress = 'none'\nrealservers = ['{address}']\nmonitor = {{ {keys}, timeout = '10s' }}"
        );
        let config = Config::parse(&self.directory.path().join("lvsd.toml"), text.as_bytes());
        let config = config.unwrap_or_else(|report| panic!("{}", report.with_excerpts(false)));
        let context = CheckContext::new(CheckId::default(), mpsc::channel(1).0);
        let monitor = config.services[0].monitors[0].clone();
        let outcome = Prober::new(1).check(address, &monitor, context).await;
        format!("{} {}", outcome.code, outcome.detail)
    }

    async fn expect(&self, port: u16, keys: &str, beginning: &str) {
        let result = Box::pin(self.check(port, keys)).await;
        assert!(result.starts_with(beginning), "{keys}: {result}\n{}", self.log());
    }

    async fn until(&self, port: u16, keys: &str, beginning: &str) {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            if Box::pin(self.check(port, keys)).await.starts_with(beginning) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        self.expect(port, keys, beginning).await;
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.stop();
    }
}

fn owner() -> Option<u32> {
    geteuid().is_root().then_some(NOBODY)
}

/// Returns unused ports below 32768. Any socket could get a port of the ephemeral range before the server has bound it.
fn free_ports<const N: usize>() -> [u16; N] {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 20_000;
    /// Processes with neighbouring IDs begin this many ports apart. The beginnings repeat after 400 IDs.
    const PER_PROCESS: u32 = 50;
    static TRIED: AtomicU32 = AtomicU32::new(0);

    let next = || {
        let offset = std::process::id() * PER_PROCESS + TRIED.fetch_add(1, Ordering::Relaxed);
        u16::try_from(FIRST + offset % COUNT).unwrap()
    };
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    [(); N].map(|()| std::iter::repeat_with(next).find(is_free).unwrap())
}
