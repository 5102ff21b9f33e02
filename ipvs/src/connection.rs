//! The blocking netlink client for IPVS.
//!
//! `Connection` sends requests in batches, and reads all answers to a batch before it sends the next batch. A refused operation is a
//! `Failure` and does not stop later operations. After an `Error::Overrun`, the caller has to list the table again.
//!
//! `socket` wraps neli's socket and detects lost datagrams. `module` runs `modprobe` where the kernel cannot safely load a module itself.

mod module;
mod socket;

use std::collections::HashSet;
use std::hash::Hash;
use std::io;
use std::ops::ControlFlow;
use std::os::fd::{AsFd, BorrowedFd};

use nix::libc;
use socket::Socket;

use crate::pending::{AnswersLost, PendingRequests, Reply};
use crate::refusal::Refusal;
use crate::wire::{self, Request};
use crate::{Info, Listing, Op, Role, ServiceId, ServiceListing, SyncDaemon, Timeouts, Unknown};

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("the kernel has no IPVS; load it with `modprobe ip_vs` (in a container: on the host)")]
    NoFamily,
    #[error("cannot {attempt}")]
    Socket { attempt: &'static str, source: io::Error },
    #[error("cannot {attempt}")]
    Refused {
        attempt: String,
        #[source]
        refusal: Refusal,
    },
    /// Netlink answers were lost, so any request of the batch may or may not have succeeded.
    #[error("answers of the kernel were lost; the table has to be read again")]
    Overrun,
    #[error("cannot {attempt}: the kernel's answer: {unknown}")]
    Unreadable { attempt: String, unknown: Unknown },
}

impl Error {
    /// Whether the kernel lacks IPVS or keeps this process from using it, as in a user namespace.
    #[must_use]
    pub const fn is_unavailable(&self) -> bool {
        matches!(self, Self::NoFamily | Self::Refused { refusal: Refusal::Permission, .. })
    }
}

/// A change of the IPVS table that the kernel refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {op}")]
pub struct Failure {
    /// The index of the refused operation in the slice passed to `Connection::apply`.
    pub index: usize,
    pub op: Op,
    #[source]
    pub refusal: Refusal,
}

/// The limit on netlink dumps of the services per listing of the IPVS table. If no two consecutive dumps agree, the listing uses the union
/// of all dumps.
const MAX_DUMPS: usize = 8;

/// A connection to IPVS in the network namespace in which it was opened.
///
/// Requests block the calling thread. A missing answer is an [`Error::Overrun`] after two seconds.
#[derive(Debug)]
pub struct Connection {
    socket: Socket,
    pending: PendingRequests,
    writes: u64,
}

impl Connection {
    /// Opens a netlink connection to IPVS, and loads the kernel's module `ip_vs` if necessary.
    pub fn open() -> Result<Self, Error> {
        let socket = Socket::open().map_err(failed_to("open a netlink socket"))?;
        let port = socket.port();
        let pending = PendingRequests::new(wire::CONTROLLER, port);
        let mut connection = Self { socket, pending, writes: 0 };
        let mut family = connection.family()?;
        if family.is_none() {
            // Kernels before Linux 5.16 do not autoload `ip_vs` when its family is looked up.
            module::load("ip_vs");
            family = connection.family()?;
        }
        connection.pending = PendingRequests::new(family.ok_or(Error::NoFamily)?, port);
        Ok(connection)
    }

    /// Looks up the generic netlink family ID of IPVS. `None` if the family is not registered.
    fn family(&mut self) -> Result<Option<u16>, Error> {
        match self.read(Request::Family, wire::read_family) {
            Err(Error::Refused { refusal: Refusal::Other(libc::ENOENT), .. }) => Ok(None),
            result => result.map(Some),
        }
    }

    /// The number of modifying requests issued on this netlink connection, including refused requests.
    #[must_use]
    pub fn writes(&self) -> u64 {
        self.writes
    }

    /// Reads all services and destinations, with their counters.
    pub fn list(&mut self) -> Result<Listing, Error> {
        let mut unknown = Vec::new();
        let mut services = self.services(&mut unknown)?;
        let dumps: Vec<_> = services.iter().map(|service| Request::Destinations(service.id)).collect();
        self.request_all(&dumps, |index, object| {
            let Some(service) = services.get_mut(index) else { return };
            match wire::read_destination(service.id, object) {
                Ok(destination) => service.destinations.push(destination),
                Err(error) => unknown.push(error),
            }
        })?;
        for service in &mut services {
            remove_duplicates(&mut service.destinations, |destination| destination.endpoint);
        }
        self.drop_deleted(&mut services)?;
        Ok(Listing { services, unknown })
    }

    /// Reads the services without their destinations, until two dumps are equal.
    ///
    /// The kernel continues a dump at a position in the list of the services of all network namespaces. If services
    /// are deleted in any namespace meanwhile, the dump skips as many remaining services. So the result is the union
    /// of all dumps.
    fn services(&mut self, unknown: &mut Vec<Unknown>) -> Result<Vec<ServiceListing>, Error> {
        let mut services = Vec::new();
        let mut last = None;
        for _ in 0..MAX_DUMPS {
            let first = services.len();
            self.request_objects(Request::Services, |object| match wire::read_service(object) {
                Ok(service) => services.push(service),
                Err(error) => unknown.push(error),
            })?;
            let ids: Vec<_> = services.iter().skip(first).map(|service| service.id).collect();
            if last.as_ref() == Some(&ids) {
                break;
            }
            last = Some(ids);
        }
        remove_duplicates(&mut services, |service| service.id);
        remove_duplicates(unknown, Unknown::clone);
        Ok(services)
    }

    /// Drops services that were deleted during the listing. The destination dump of a deleted service is empty instead of failing.
    fn drop_deleted(&mut self, services: &mut Vec<ServiceListing>) -> Result<(), Error> {
        let empty = services.iter().filter(|service| service.destinations.is_empty());
        let requests: Vec<_> = empty.map(|service| Request::Service(service.id)).collect();
        let mut missing = HashSet::new();
        let mut refused = None;
        self.send_all(&requests, |request, _, outcome| match (request, outcome) {
            (_, Ok(_)) => {}
            (Request::Service(id), Err(Refusal::NoService)) => {
                missing.insert(*id);
            }
            (_, Err(refusal)) => refused = Some(refused_to(request, refusal)),
        })?;
        services.retain(|service| !missing.contains(&service.id));
        refused.map_or(Ok(()), Err)
    }

    /// Reads one IPVS service and its destinations.
    pub fn list_service(&mut self, id: ServiceId) -> Result<Option<ServiceListing>, Error> {
        let requests = [Request::Service(id), Request::Destinations(id)];
        // `answer` is `None` until the kernel replies, and `Some(None)` if the service does not exist.
        let mut answer = None;
        let mut failed = None;
        self.send_all(&requests, |request, _, outcome| match (request, outcome) {
            (Request::Service(_), Ok(object)) => match wire::read_service(object) {
                Ok(service) => answer = Some(Some(service)),
                Err(unknown) => failed = Some(unreadable(request, unknown)),
            },
            (Request::Service(_), Err(Refusal::NoService)) => answer = Some(None),
            (_, Ok(object)) => match (wire::read_destination(id, object), &mut answer) {
                (Ok(destination), Some(Some(service))) => service.destinations.push(destination),
                (Ok(_), _) => {}
                (Err(unknown), _) => failed = Some(unreadable(request, unknown)),
            },
            (_, Err(refusal)) => failed = Some(refused_to(request, refusal)),
        })?;
        if let Some(Some(service)) = &mut answer {
            remove_duplicates(&mut service.destinations, |destination| destination.endpoint);
        }
        failed.map_or_else(|| answer.ok_or(Error::Overrun), Err)
    }

    /// Applies operations to the IPVS table in order and returns the refused operations. A refusal does not stop later operations.
    pub fn apply(&mut self, ops: &[Op]) -> Result<Vec<Failure>, Error> {
        module::load_schedulers(ops);
        let requests: Vec<_> = ops.iter().map(Request::Change).collect();
        let mut failures = Vec::new();
        self.send_all(&requests, |request, index, outcome| {
            if let (&Request::Change(op), Err(refusal)) = (request, outcome) {
                let op = op.clone();
                failures.push(Failure { index, op, refusal });
            }
        })?;
        Ok(failures)
    }

    pub fn timeouts(&mut self) -> Result<Timeouts, Error> {
        self.read(Request::Timeouts, wire::read_timeouts)
    }

    pub fn set_timeouts(&mut self, timeouts: Timeouts) -> Result<(), Error> {
        self.request_objects(Request::SetTimeouts(timeouts), |_| {})
    }

    /// Resets the counters of one service and its destinations, or all counters.
    pub fn zero(&mut self, id: Option<ServiceId>) -> Result<(), Error> {
        self.request_objects(Request::Zero(id), |_| {})
    }

    /// Deletes all IPVS services. The kernel resets their connections.
    pub fn flush(&mut self) -> Result<(), Error> {
        self.request_objects(Request::Flush, |_| {})
    }

    pub fn info(&mut self) -> Result<Info, Error> {
        self.read(Request::Info, wire::read_info)
    }

    pub fn daemons(&mut self) -> Result<Vec<SyncDaemon>, Error> {
        let mut daemons = Vec::new();
        self.request_objects(Request::Daemons, |object| {
            daemons.push(wire::read_daemon(object));
        })?;
        let daemons: Result<_, _> = daemons.into_iter().collect();
        daemons.map_err(|unknown| unreadable(&Request::Daemons, unknown))
    }

    pub fn start_daemon(&mut self, daemon: &SyncDaemon) -> Result<(), Error> {
        self.request_objects(Request::StartDaemon(daemon), |_| {})
    }

    /// Stops the synchronisation daemon of a role.
    ///
    /// Stopping a daemon right after its start may succeed and still return [`Error::Overrun`]: for a kernel thread that has not
    /// run yet the result is EINTR, which netlink never reports.
    pub fn stop_daemon(&mut self, role: Role) -> Result<(), Error> {
        self.request_objects(Request::StopDaemon(role), |_| {})
    }

    fn read<T>(
        &mut self,
        request: Request<'_>,
        read: impl Fn(&[u8]) -> Result<T, Unknown>,
    ) -> Result<T, Error> {
        let mut answer = None;
        self.request_objects(request, |object| answer = Some(read(object)))?;
        answer.ok_or(Error::Overrun)?.map_err(|unknown| unreadable(&request, unknown))
    }

    fn request_objects(&mut self, request: Request<'_>, mut each: impl FnMut(&[u8])) -> Result<(), Error> {
        self.request_all(&[request], |_, object| each(object))
    }

    /// Sends netlink requests, and calls `each` with every object in the answers and the position of its request. A refused request is an
    /// error.
    fn request_all(
        &mut self,
        requests: &[Request<'_>],
        mut each: impl FnMut(usize, &[u8]),
    ) -> Result<(), Error> {
        let mut refused = None;
        self.send_all(requests, |request, index, outcome| match outcome {
            Ok(object) => each(index, object),
            Err(refusal) => refused = Some(refused_to(request, refusal)),
        })?;
        refused.map_or(Ok(()), Err)
    }

    /// Sends netlink requests in batches. Calls `each` with every answer, its request and the request's position.
    fn send_all<'r>(
        &mut self,
        requests: &[Request<'r>],
        mut each: impl FnMut(&Request<'r>, usize, Result<&[u8], Refusal>),
    ) -> Result<(), Error> {
        let mut rest = requests;
        let mut first = 0;
        while !rest.is_empty() {
            self.pending.start_batch();
            let mut count = 0;
            for request in rest {
                let was_added = self.pending.push(request);
                if !was_added {
                    break;
                }
                count += 1;
                if request.is_write() {
                    self.writes += 1;
                }
            }

            let (batch, later) = rest.split_at(count);
            self.exchange(|Reply { index, outcome }| {
                if let Some(request) = batch.get(index) {
                    let outcome = outcome.map_err(|errno| Refusal::new(request, errno));
                    each(request, first + index, outcome);
                }
            })?;
            first += count;
            rest = later;
        }
        Ok(())
    }

    /// Sends a batch of netlink requests and calls `each` with its replies.
    fn exchange(&mut self, mut each: impl FnMut(Reply<'_>)) -> Result<(), Error> {
        self.socket.send(self.pending.finish_batch()).map_err(failed_to("send to the kernel"))?;
        loop {
            let datagram = self.socket.receive().map_err(failed_to("receive from the kernel"))?;
            match datagram.ok_or(AnswersLost).and_then(|datagram| self.pending.receive(datagram, &mut each)) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return Ok(()),
                Err(AnswersLost) => {
                    self.socket.drain();
                    return Err(Error::Overrun);
                }
            }
        }
    }
}

/// Removes duplicates: a netlink dump repeats objects if the table grows during the dump.
fn remove_duplicates<T, K: Eq + Hash>(objects: &mut Vec<T>, key: impl Fn(&T) -> K) {
    let mut seen = HashSet::new();
    objects.retain(|object| seen.insert(key(object)));
}

fn failed_to(attempt: &'static str) -> impl Fn(io::Error) -> Error {
    move |source| Error::Socket { attempt, source }
}

fn refused_to(request: &Request<'_>, refusal: Refusal) -> Error {
    Error::Refused { attempt: request.to_string(), refusal }
}

fn unreadable(request: &Request<'_>, unknown: Unknown) -> Error {
    Error::Unreadable { attempt: request.to_string(), unknown }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
