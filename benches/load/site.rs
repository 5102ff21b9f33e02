//! Two directors with lvsd or keepalived, lvsd's witness, two realservers, and a generator of forged clients.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use common::failover::daemon::{Program, Services, Timing, add_sync_daemon};
use common::{Outcome, process};
use harness::client::{Client, Source};
use harness::director::Director;
use harness::flood::{Flood, TrafficGenerator, Visit};
use harness::network::{Node, Process};
use harness::realserver::Forward;
use harness::responder::Responder;
use harness::three_directors::{NAMES, ThreeDirectors, VIP, VIPS, with_witness};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::kernel::{self, Entries};
use crate::report;
use crate::rows::{Forwarding, Row, Step};

/// The preferred director.
pub(crate) const FIRST: usize = 0;
pub(crate) const SECOND: usize = 1;
const WITNESS: usize = 2;
pub(crate) const DIRECTORS: [usize; 2] = [FIRST, SECOND];

pub(crate) const SERVICE: &str = "192.168.71.205:80";
pub(crate) const REALSERVERS: [&str; 2] = ["192.168.71.220:80", "192.168.71.221:80"];

/// With these addresses, 100,000 idle connections and the short ones use less than half of the ports.
const SOURCE_ADDRESSES: [&str; 4] = [VIP, "192.168.71.206", "192.168.71.207", "192.168.71.208"];

/// The intervals of the harness's cluster, for keepalived.
const TIMING: Timing = Timing { heartbeat: Duration::from_millis(200), deadtime: Duration::from_secs(1) };
const NO_SERVICES: Services = Services { toml: String::new, write_table: |_| {}, prepare_director: |_| {} };

const FILL_ATTEMPTS: usize = 3;
const FILLED_PER_SECOND: u32 = 10_000;
/// The one processor also answers and copies each of these connections.
const TRANSLATED_PER_SECOND: u32 = 5000;
const CLOSED_PER_SECOND: u32 = 900;
/// With some resets, entries begin to expire after 10 s instead of 120 s.
const RESET_PER_SECOND: u32 = 100;
pub(crate) const MAX_SHORT_ENTRIES: u32 = 120 * (CLOSED_PER_SECOND + RESET_PER_SECOND);

/// The longest wait for a copy or a move. The idle entries expire after 900 s.
pub(crate) const PATIENCE: Duration = Duration::from_secs(300);

pub(crate) struct Site {
    pub(crate) row: Row,
    pub(crate) network: ThreeDirectors,
    keepalived: [Option<Process>; 2],
    generator: TrafficGenerator,
    /// The anonymous memory of a director's lvsd without connections, in bytes.
    empty_memory: u64,
}

impl Site {
    /// Starts the daemons with which the row's step begins, and fills the table of the first director.
    pub(crate) fn start(row: Row) -> Outcome<Self> {
        let mut network = ThreeDirectors::with_realservers(REALSERVERS.len());
        let mut generator = TrafficGenerator::new(&network.router, &network.realservers, SERVICE);
        match row.forwarding {
            Forwarding::Nat => generator = generator.by_nat(REALSERVERS),
            Forwarding::SourceNat => {
                network.route_distinct_clients();
                generator = generator.by_source_nat(network.realservers.iter().zip(REALSERVERS));
            }
            Forwarding::Dr => network.responders.extend(network.realservers.iter().map(serve_directly)),
        }
        network.prepare(NAMES.len(), &lvsd_file(&row));
        let mut site = Self { row, network, keepalived: [None, None], generator, empty_memory: 0 };
        let nodes: &[usize] = match row.step {
            Step::DeadAlone => &[FIRST],
            Step::Join => &[FIRST, WITNESS],
            _ => &[FIRST, SECOND, WITNESS],
        };
        for &index in nodes.iter().filter(|index| row.program == Program::Lvsd || **index != WITNESS) {
            site.install(index)?;
            site.launch(index);
        }
        site.until_owner(FIRST)?;
        site.until_serving()?;
        if let Some(lvsd) = site.lvsd(FIRST) {
            site.empty_memory = process::anonymous(lvsd.id())?;
        }
        site.fill()?;
        Ok(site)
    }

    /// Repeats the connections that a stalled guest has lost.
    fn fill(&self) -> Outcome<()> {
        let rate = if self.has_source_nat() { TRANSLATED_PER_SECOND } else { FILLED_PER_SECOND };
        let mut missing = self.row.size;
        for _ in 0..FILL_ATTEMPTS {
            self.until_owner(FIRST)?;
            self.generator.fill(Visit::Idle, missing, rate);
            missing = self.row.size.saturating_sub(self.entries(FIRST).established);
            if missing == 0 {
                return Ok(());
            }
            report("lost while filling", missing);
        }
        Err("the owner's table does not fill; is this machine busy?".into())
    }

    fn has_source_nat(&self) -> bool {
        self.row.forwarding == Forwarding::SourceNat
    }

    /// The client of the real connections that stay open. Source NAT changes the port of all but eight of them.
    pub(crate) fn client(&self) -> Client {
        let source = if self.has_source_nat() { Source::Port(20_000) } else { Source::Any };
        Client { source, ..Client::new(&self.network.client, SERVICE) }
    }

    pub(crate) fn start_short_connections(&self) -> [Flood; 2] {
        [
            self.generator.start(Visit::Closed, CLOSED_PER_SECOND),
            self.generator.start(Visit::Reset, RESET_PER_SECOND),
        ]
    }

    /// Prepares a machine that has just booted.
    pub(crate) fn install(&mut self, index: usize) -> Outcome<()> {
        if self.row.program == Program::Lvsd {
            let director = &mut self.network.directors[index];
            director.install(Path::new(&common::program::lvsd()));
            director.use_new_boot_id();
            return Ok(());
        }
        let node = &self.network.nodes[index];
        write_keepalived_file(node, index)?;
        kernel::write_table(node, self.row.forwarding);
        node.set_sysctl("ipv4/ip_forward", "1");
        node.set_sysctl("ipv4/conf/all/send_redirects", "0");
        node.set_sysctl("ipv4/conf/eth0/send_redirects", "0");
        // With its default threshold, the kernel would not synchronise the idle connections.
        node.set_sysctl("ipv4/vs/sync_threshold", "0 0");
        node.set_sysctl("ipv4/vs/sync_refresh_period", "10");
        Ok(())
    }

    pub(crate) fn launch(&mut self, index: usize) {
        match self.row.program {
            Program::Lvsd if self.row.step == Step::DeadAlone => self.network.directors[index].launch(&[]),
            Program::Lvsd => self.network.directors[index].launch(&["--node", NAMES[index]]),
            Program::Keepalived => {
                self.keepalived[index] = Some(Program::Keepalived.spawn(&self.network.nodes[index]))
            }
        }
    }

    pub(crate) fn stop(&mut self, index: usize, signal: Signal) {
        if let Some(mut keepalived) = self.keepalived[index].take() {
            // The group also has keepalived's child process.
            killpg(Pid::from_raw(keepalived.id().cast_signed()), signal).expect("keepalived runs");
            keepalived.wait();
        } else {
            self.network.stop(index, signal);
        }
    }

    pub(crate) fn crash(&mut self, index: usize) {
        // The daemon's closed sockets would keep the namespace for minutes.
        self.network.nodes[index].set_sysctl("ipv4/tcp_orphan_retries", "1");
        self.network.cut_off(index);
        self.stop(index, Signal::SIGKILL);
    }

    /// Gives a crashed director an empty kernel.
    pub(crate) fn reboot(&mut self, index: usize) {
        let former = self.network.nodes[index].clone();
        self.network.replace_node(index);
        self.network.directors[index] = Director::new(&self.network.nodes[index], &lvsd_file(&self.row));
        kernel::delete(former);
    }

    /// Asks for a move of the VIP from the first director to the second.
    pub(crate) fn request_move(&self) -> Outcome<()> {
        if let Some(keepalived) = &self.keepalived[FIRST] {
            // keepalived has no such command, so the owner gets the lowest priority.
            write_keepalived_file(&self.network.nodes[FIRST], WITNESS)?;
            keepalived.signal(Signal::SIGHUP);
        } else {
            let output = self.network.directors[FIRST].lvsd(["vip", "move", "web", NAMES[SECOND]]);
            report("lvsd vip move", String::from_utf8([output.stdout, output.stderr].concat())?.trim());
        }
        Ok(())
    }

    pub(crate) fn until_owner(&self, index: usize) -> Outcome<()> {
        if holds_within(PATIENCE, || self.network.has_vip(index)) {
            return Ok(());
        }
        eprintln!("{}", fs::read_to_string(self.network.nodes[index].log(self.row.program.name()))?);
        Err(format!("{} has not got the VIP within {PATIENCE:?}", NAMES[index]).into())
    }

    pub(crate) fn until_serving(&self) -> Outcome<()> {
        for realserver in &self.network.realservers {
            let answers = || self.network.client.request(SERVICE).is_ok_and(|name| name == realserver.name());
            if !holds_within(harness::wait::TIMEOUT, answers) {
                return Err(format!("{} does not answer at the VIP", realserver.name()).into());
            }
        }
        Ok(())
    }

    pub(crate) fn lvsd(&self, index: usize) -> Option<&Director> {
        (self.row.program == Program::Lvsd).then(|| &self.network.directors[index])
    }

    pub(crate) fn entries(&self, index: usize) -> Entries {
        Entries::of(&self.network.nodes[index])
    }

    /// Prints the entries of a running director, and the memory that lvsd needs for them.
    pub(crate) fn report_table(&self, what: &str, index: usize) -> Outcome<()> {
        let Entries { established, all } = self.entries(index);
        let mut parts = vec![format!("{all} entries, {established} established")];
        if self.has_source_nat() {
            let count = self.network.nodes[index].namespace().sysctl("netfilter/nf_conntrack_count");
            parts.push(format!("{} in conntrack", count.ok_or("the guest has no conntrack")?));
        }
        if let Some(lvsd) = self.lvsd(index) {
            let growth = process::anonymous(lvsd.id())?.saturating_sub(self.empty_memory);
            parts.push(format!("lvsd has {} bytes per entry", growth / u64::from(all.max(1))));
            parts.push(format!("{:.1?} of processor time so far", process::processor_time(lvsd.id())?));
        }
        report(what, parts.join("; "));
        Ok(())
    }
}

/// Waits for a condition, and notices it after a fiftieth more time. A panic would print the tables, which can take hours.
pub(crate) fn holds_within(limit: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let begin = Instant::now();
    while !holds() {
        if begin.elapsed() > limit {
            return false;
        }
        sleep(Duration::from_millis(10).max(begin.elapsed() / 50));
    }
    true
}

pub(crate) fn lvsd_file(row: &Row) -> String {
    let mut head: String = match row.step {
        Step::DeadAlone => VIPS.split_inclusive('\n').filter(|line| !line.starts_with("prefer")).collect(),
        _ => with_witness() + VIPS,
    };
    let keys = if row.forwarding == Forwarding::SourceNat {
        let prefixes = SOURCE_ADDRESSES.map(|address| format!("{address}/24"));
        head = head.replace(&format!("[\"{VIP}/24\"]"), &format!("{prefixes:?}"));
        format!("forward = 'nat'\nsource_nat = true\nsource_addresses = {SOURCE_ADDRESSES:?}")
    } else {
        format!("forward = '{}'", row.forwarding)
    };
    format!(
        "{head}\n[[service]]\nname = 'http'\nvip = 'web'\nport = 80\nscheduler = 'rr'\n{keys}\n\
         realservers = {REALSERVERS:?}\nmonitor = {{ type = 'tcp', interval = '2s', timeout = '1s' }}\n"
    )
}

/// Rank 0 has the highest priority.
fn write_keepalived_file(node: &Node, rank: usize) -> Outcome<()> {
    Program::Keepalived.prepare(node, rank, &TIMING, &NO_SERVICES);
    Ok(add_sync_daemon(node)?)
}

fn serve_directly(realserver: &Node) -> Responder {
    realserver.run(["ip", "route", "replace", "default", "via", "192.168.71.1"]);
    Forward::Dr.prepare(realserver, &[VIP]);
    Responder::start(realserver, [SERVICE])
}
