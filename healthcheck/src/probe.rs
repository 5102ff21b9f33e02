//! Probes: a single execution of a check over the network, or by a program.
//!
//! Each type of check has a module with a function `check`, and [`Prober::check`] dispatches on the monitor's [`Check`]. Probes run as
//! tokio tasks on the daemon's `checks` thread, so they must not block. They open their sockets through `dialer`, and start programs
//! through `child`.
//!
//! An `Attempt` holds the address and the deadline that all steps of a probe share. A step that fails returns a `ProbeResult` as its error,
//! with a code for the layer that failed. `Prober` redacts passwords from the final result, and returns it as an `Outcome`. Counting
//! results towards `rise` and `fall` is left to `checker`.

mod agent;
mod connection;
mod database;
mod dns;
mod exchange;
mod exec;
mod grpc;
mod http;
mod idle;
mod link;
mod mysql;
pub(crate) mod ping;
mod postgresql;
mod process;
mod redis;
mod smtp;
mod systemd;
mod tcp;
mod tls;
mod udp;

use std::borrow::Cow;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::coop::{Unconstrained, unconstrained};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, Sleep, sleep_until};

use self::tls::TlsConfigs;
use crate::shortage::{self, SHORTAGE};
use crate::{Check, CheckContext, Code, Monitor, Origin, Outcome, Reply, dialer, passwords, redact};

/// Runs health checks. It holds what they share: TLS configurations, read when first needed, the limit on concurrent monitor programs, and
/// the main processes of systemd's units.
#[derive(Debug)]
pub struct Prober {
    tls_configs: Arc<TlsConfigs>,
    programs: exec::Programs,
    units: Arc<systemd::Units>,
}

impl Prober {
    /// Creates a prober that runs `max_programs` monitor programs at the same time, and one more for each service.
    /// Rechecks have further slots.
    #[must_use]
    pub fn new(max_programs: usize) -> Self {
        Self {
            tls_configs: Arc::default(),
            programs: exec::Programs::new(max_programs),
            units: Arc::default(),
        }
    }

    /// Creates a prober that has forgotten earlier runs of monitor programs, but keeps the CA certificates that this prober has read.
    #[must_use]
    pub fn with_same_authorities(&self) -> Self {
        Self { tls_configs: Arc::clone(&self.tls_configs), ..self.with_new_authorities() }
    }

    /// Creates a prober that has forgotten earlier runs of monitor programs, and reads CA certificates again.
    #[must_use]
    pub fn with_new_authorities(&self) -> Self {
        Self {
            tls_configs: Arc::default(),
            programs: self.programs.with_same_slots(),
            units: Arc::clone(&self.units),
        }
    }

    /// Runs a check once. It ends within the monitor's timeout, whatever the server does. Programs and UDP checks can take a second longer.
    /// The timeout of a program begins when a slot is free; a long wait is reported to `context`.
    ///
    /// Only [`Check::Idle`] continues, until its connection is lost. In each interval, it reports the open connection to `context`.
    pub async fn check(&self, address: SocketAddr, monitor: &Monitor, context: CheckContext) -> Outcome {
        let attempt = Attempt::new(address, monitor);
        // The futures are boxed, or every check would take as much memory as the largest type of check.
        let result = match &monitor.check {
            Check::Tcp => Box::pin(tcp::check(&attempt)).await,
            Check::Tls(tls) => Box::pin(tls::check(&attempt, tls, &self.tls_configs)).await,
            Check::Exchange(exchange) => {
                Box::pin(exchange::check(&attempt, exchange, &self.tls_configs)).await
            }
            Check::Http(http) => Box::pin(http::check(&attempt, http, &self.tls_configs)).await,
            Check::Udp(udp) => Box::pin(udp::check(&attempt, udp)).await,
            Check::Ping => Box::pin(ping::check(&attempt)).await,
            Check::Dns(dns) => Box::pin(dns::check(&attempt, dns)).await,
            Check::Smtp(smtp) => Box::pin(smtp::check(&attempt, smtp)).await,
            Check::Exec(exec) => Box::pin(self.programs.check(&attempt, exec, &context)).await,
            Check::Idle => Box::pin(idle::check(&attempt, monitor.pace.interval, &context)).await,
            Check::Agent(agent) => Box::pin(agent::check(&attempt, agent)).await,
            Check::Mysql(login) => Box::pin(mysql::check(&attempt, login, &self.tls_configs)).await,
            Check::Postgresql(login) => Box::pin(postgresql::check(&attempt, login, &self.tls_configs)).await,
            Check::Redis(login) => Box::pin(redis::check(&attempt, login, &self.tls_configs)).await,
            Check::Grpc(grpc) => Box::pin(grpc::check(&attempt, grpc, &self.tls_configs)).await,
            Check::Process(name) => Box::pin(process::check(&attempt, name)).await,
            Check::Link(name) => Box::pin(link::check(&attempt, name)).await,
            Check::Systemd(unit) => {
                Box::pin(self.units.check(&attempt, unit, &self.programs, &context)).await
            }
        };
        let (Ok(mut result) | Err(mut result)) = result;

        // Servers and programs can echo a password. Layer 4 failures and passed HTTP checks, the most frequent result, quote no server text
        // and need no redaction.
        let is_unquoted = matches!(
            (&monitor.check, result.code),
            (Check::Http(_), Code::L7Ok) | (_, Code::L4Connection | Code::L4Timeout)
        );
        if result.may_quote && !is_unquoted {
            let passwords = passwords::in_check(&monitor.check);
            if !passwords.is_empty() {
                result.detail = redact(&result.detail, &passwords).into();
            }
        }

        let outcome = Outcome { has_other_role: result.has_other_role, ..attempt.outcome(&result) };
        if matches!(outcome.code, Code::L6Response | Code::L7Response | Code::L7Status)
            && let Some(name) = monitor.check.unpaired_name()
        {
            return outcome.with_hint(name.cause());
        }
        outcome
    }
}

/// The result of a health check, before passwords are redacted from it.
#[derive(Debug)]
struct ProbeResult {
    code: Code,
    detail: Cow<'static, str>,
    /// Whether `detail` can have text from a server or a program.
    may_quote: bool,
    reply: Option<Reply>,
    error: Option<io::ErrorKind>,
    has_other_role: bool,
}

impl ProbeResult {
    fn new(code: Code, detail: impl Into<Cow<'static, str>>) -> Self {
        Self { code, detail: detail.into(), may_quote: true, reply: None, error: None, has_other_role: false }
    }

    /// A result in lvsd's own words. It is not redacted, because a gap in a known text would disclose a part of the password.
    fn own(code: Code, detail: impl Into<Cow<'static, str>>) -> Self {
        Self { may_quote: false, ..Self::new(code, detail) }
    }

    fn with_remark(self, remark: &str) -> Self {
        Self { detail: format!("{}; {remark}", self.detail).into(), ..self }
    }

    fn io_error(code: Code, error: &io::Error) -> Self {
        Self { error: Some(shortage::kind(error)), ..Self::new(code, dialer::describe(error)) }
    }
}

/// The result of a check or of one of its steps. An error ends the check.
type Result<T = ProbeResult, E = ProbeResult> = std::result::Result<T, E>;

/// Runs work that would delay the other checks on tokio's blocking pool.
async fn in_background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    spawn_blocking(work).await.map_err(|error| ProbeResult::new(Code::L7Response, error.to_string()))
}

/// The timer for a check's deadline. It is unconstrained, so that it also expires if an endless answer uses up the task's budget in tokio.
type Timer = Unconstrained<Sleep>;

/// A running health check, with the address and the deadline that all its steps share.
struct Attempt<'a> {
    address: SocketAddr,
    origin: &'a Origin,
    timeout: Duration,
    interval: Duration,
    start: Instant,
}

impl<'a> Attempt<'a> {
    /// The cap on check timeouts: longer than any check, but short enough to be added to an [`Instant`] and accepted by the kernel.
    const MAX_TIMEOUT: Duration = Duration::from_hours(24);

    fn new(address: SocketAddr, monitor: &'a Monitor) -> Self {
        let timeout = monitor.timeout.min(Self::MAX_TIMEOUT);
        Self {
            address,
            origin: &monitor.origin,
            timeout,
            interval: monitor.pace.interval,
            start: Instant::now(),
        }
    }

    /// When the check ends, whatever the server does.
    fn deadline(&self) -> Instant {
        self.start + self.timeout
    }

    /// The deadline for closing the check's connection. Through a VIP it is at most one interval, as later checks need the source port.
    fn close_deadline(&self) -> Instant {
        self.start
            + if self.origin.through().is_some() { self.timeout.min(self.interval) } else { self.timeout }
    }

    /// Awaits a step of the check. If it does not end before the deadline, the check fails with `code` and the text "`missing` within ...".
    /// All steps have the same deadline, so that a server cannot prolong the check.
    async fn step<T>(&self, code: Code, missing: &str, step: impl Future<Output = Result<T>>) -> Result<T> {
        self.step_until(pin!(self.timer()), code, missing, pin!(step)).await
    }

    /// A timer for the deadline. Steps that share it register it only once.
    fn timer(&self) -> Timer {
        unconstrained(sleep_until(self.deadline()))
    }

    /// Like [`step`](Self::step), with the caller's timer. `step` is borrowed, since a future that owns it needs room for it twice.
    fn step_until<T>(
        &self,
        mut timer: Pin<&mut Timer>,
        code: Code,
        missing: &str,
        mut step: Pin<&mut impl Future<Output = Result<T>>>,
    ) -> impl Future<Output = Result<T>> {
        poll_fn(move |context| {
            if let Poll::Ready(result) = step.as_mut().poll(context) {
                return Poll::Ready(result);
            }
            ready!(timer.as_mut().poll(context));
            Poll::Ready(Err(ProbeResult::new(code, format!("{missing} within {:?}", self.timeout))))
        })
    }

    /// Connects to the checked server over TCP.
    async fn connect(&self) -> Result<TcpStream> {
        self.reach(dialer::connect(self.address, self.origin)).await
    }

    /// Connects over TCP for a protocol in which the client sends first.
    async fn connect_to_send(&self) -> Result<TcpStream> {
        self.reach(dialer::connect_to_send(self.address, self.origin)).await
    }

    /// Awaits a connection attempt, and maps an error to `L4CON` and a timeout to `L4TOUT`.
    async fn reach<T>(&self, connection: impl Future<Output = io::Result<T>>) -> Result<T> {
        self.reach_until(pin!(self.timer()), pin!(connection)).await
    }

    /// Like [`reach`](Self::reach), with the caller's timer.
    async fn reach_until<T>(
        &self,
        timer: Pin<&mut Timer>,
        connection: Pin<&mut impl Future<Output = io::Result<T>>>,
    ) -> Result<T> {
        let connected =
            async { connection.await.map_err(|error| ProbeResult::io_error(Code::L4Connection, &error)) };
        self.step_until(timer, Code::L4Timeout, "no connection", pin!(connected)).await
    }

    fn outcome(&self, result: &ProbeResult) -> Outcome {
        let detail = match self.origin.through() {
            Some((vip, _)) => &format!("{} via {vip}", result.detail),
            None => &*result.detail,
        };
        Outcome {
            reply: result.reply,
            error: result.error,
            is_inconclusive: result.error == Some(SHORTAGE),
            ..Outcome::new(result.code, detail, self.start.elapsed())
        }
    }
}
