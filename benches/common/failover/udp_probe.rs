//! Sends datagrams to the VIP at a fixed interval and records which director echoes them.

use std::cell::{RefCell, RefMut};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use harness::background::BackgroundThread;
use harness::network::Node;
use nix::libc;

const PORT: u16 = 7;
/// A datagram without a reply after this time is lost.
const REPLY_TIMEOUT: Duration = Duration::from_millis(200);
/// The interval at which idle threads check whether they have been stopped.
const READ_TIMEOUT: Duration = Duration::from_millis(100);
/// The real-time priority of the client and the echo servers. In reality they would not share a machine with three
/// directors.
const PRIORITY: u8 = 2;

/// Echoes datagrams to any address of a director. The replies come from the director's own address, which identifies
/// it.
pub struct EchoServer {
    _thread: BackgroundThread<()>,
}

impl EchoServer {
    pub fn start(node: &Node) -> Self {
        let socket = bind(node, PORT);
        let echo = move |stopped: &AtomicBool| {
            let mut datagram = [0; 4];
            while !stopped.load(Ordering::Relaxed) {
                if let Ok((length, from)) = socket.recv_from(&mut datagram) {
                    // This fails while the director's links are cut.
                    let _ = socket.send_to(&datagram[..length], from);
                }
            }
        };
        Self { _thread: start_real_time(echo) }
    }
}

/// Sends datagrams until dropped.
pub struct UdpProbe {
    events: Receiver<Event>,
    log: RefCell<Log>,
    _threads: [BackgroundThread<()>; 2],
}

#[derive(Clone, Copy)]
enum Event {
    Sent(Instant),
    Received { number: usize, at: Instant, from: IpAddr },
}

#[derive(Default)]
struct Log {
    /// All datagrams, by their numbers.
    datagrams: Vec<Datagram>,
    /// The numbers of the datagrams with a reply, in the order of the replies.
    answered: Vec<usize>,
}

struct Datagram {
    sent: Instant,
    reply: Option<(Instant, IpAddr)>,
}

/// The effect of a fault on datagrams.
#[derive(Clone, Copy, Debug, Default)]
pub struct Interruption {
    /// The longest time from a datagram with a reply until the next reply.
    pub gap: Duration,
    /// The number of datagrams without a reply.
    pub lost: usize,
    /// The number of lost datagrams that were sent outside the gap.
    pub lost_outside_gap: usize,
}

impl UdpProbe {
    pub fn start(client: &Node, vip: Ipv4Addr, interval: Duration) -> Self {
        let (sender, events) = channel();
        let socket = bind(client, 0);
        let receiver_socket = socket.try_clone().expect("a duplicated socket");
        let sent = sender.clone();
        let threads = [
            start_real_time(move |stopped| {
                send(&socket, SocketAddr::from((vip, PORT)), interval, &sent, stopped)
            }),
            start_real_time(move |stopped| receive(&receiver_socket, &sender, stopped)),
        ];
        Self { events, log: RefCell::default(), _threads: threads }
    }

    /// Returns the log with all events until now.
    fn log(&self) -> RefMut<'_, Log> {
        let mut log = self.log.borrow_mut();
        self.events.try_iter().for_each(|event| log.add(event));
        log
    }

    /// Whether this director has answered all datagrams in the latest `period`.
    pub fn is_steady(&self, director: Ipv4Addr, period: Duration) -> bool {
        let now = Instant::now();
        let log = self.log();
        let is_recent = |datagram: &&Datagram| now.duration_since(datagram.sent) < period + REPLY_TIMEOUT;
        let recent = log.datagrams.iter().rev().take_while(is_recent);
        let mut datagrams = recent.filter(|datagram| datagram.is_settled()).peekable();
        datagrams.peek().is_some()
            && datagrams.all(|datagram| datagram.reply.is_some_and(|(_, from)| from == IpAddr::V4(director)))
    }

    /// Whether the latest reply has come from this director.
    pub fn is_latest(&self, director: Ipv4Addr) -> bool {
        let log = self.log();
        log.answered
            .last()
            .and_then(|number| log.datagrams[*number].reply)
            .is_some_and(|(_, from)| from == director)
    }

    /// Waits for the last replies and returns the interruption since a moment.
    pub fn since(&self, moment: Instant) -> Interruption {
        thread::sleep(REPLY_TIMEOUT);
        self.log().since(moment)
    }
}

impl Log {
    fn add(&mut self, event: Event) {
        match event {
            Event::Sent(sent) => self.datagrams.push(Datagram { sent, reply: None }),
            Event::Received { number, at, from } => {
                self.datagrams[number].reply = Some((at, from));
                self.answered.push(number);
            }
        }
    }

    fn since(&self, moment: Instant) -> Interruption {
        let answered = self.answered.iter().map(|number| &self.datagrams[*number]);
        let times: Vec<(Instant, Instant)> =
            answered.filter_map(|datagram| Some((datagram.sent, datagram.reply?.0))).collect();
        let gaps = times.windows(2).map(|pair| (pair[0].0, pair[1].1)).filter(|(_, end)| *end >= moment);
        let Some((begin, end)) = gaps.max_by_key(|(begin, end)| *end - *begin) else {
            return Interruption::default();
        };
        let is_lost = |datagram: &&Datagram| {
            datagram.sent >= moment && datagram.is_settled() && datagram.reply.is_none()
        };
        let lost: Vec<Instant> =
            self.datagrams.iter().filter(is_lost).map(|datagram| datagram.sent).collect();
        let lost_outside_gap = lost.iter().filter(|sent| !(begin..end).contains(sent)).count();
        Interruption { gap: end - begin, lost: lost.len(), lost_outside_gap }
    }
}

impl Datagram {
    /// Whether a reply would have arrived by now.
    fn is_settled(&self) -> bool {
        self.sent.elapsed() > REPLY_TIMEOUT
    }
}

fn bind(node: &Node, port: u16) -> UdpSocket {
    let socket = node.enter(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))).expect("a socket");
    socket.set_read_timeout(Some(READ_TIMEOUT)).expect("a timeout");
    socket
}

fn start_real_time(work: impl FnOnce(&AtomicBool) + Send + 'static) -> BackgroundThread<()> {
    BackgroundThread::start(move |stopped| {
        let parameters = libc::sched_param { sched_priority: PRIORITY.into() };
        // SAFETY: the parameters outlive the call.
        #[expect(unsafe_code, reason = "nix has no function for this")]
        let result = unsafe { libc::sched_setscheduler(0, libc::SCHED_RR, &raw const parameters) };
        assert_eq!(result, 0, "this needs the privileges of root");
        work(stopped);
    })
}

fn send(
    socket: &UdpSocket,
    vip: SocketAddr,
    interval: Duration,
    events: &Sender<Event>,
    stopped: &AtomicBool,
) {
    let mut next = Instant::now();
    for number in 0_u32.. {
        if stopped.load(Ordering::Relaxed) || events.send(Event::Sent(Instant::now())).is_err() {
            return;
        }
        // This fails while no director has the VIP.
        let _: io::Result<usize> = socket.send_to(&number.to_be_bytes(), vip);
        next += interval;
        thread::sleep(next.saturating_duration_since(Instant::now()));
    }
}

fn receive(socket: &UdpSocket, events: &Sender<Event>, stopped: &AtomicBool) {
    let mut datagram = [0; 4];
    while !stopped.load(Ordering::Relaxed) {
        let Ok((4, from)) = socket.recv_from(&mut datagram) else { continue };
        let (at, number) = (Instant::now(), u32::from_be_bytes(datagram) as usize);
        if events.send(Event::Received { number, at, from: from.ip() }).is_err() {
            return;
        }
    }
}
