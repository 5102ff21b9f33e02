use std::io;
use std::time::Duration;

use netlink_packet_core::NLM_F_ACK;
use nix::libc;

use super::{Answer, Answers, DATAGRAM, NLMSG_NOOP, connect, receive, send};

pub(crate) const SEQUENCE: u32 = 7;
const DUMP_INTERRUPTED: u16 = 16;
const ERROR: u16 = 2;
pub(crate) const DONE: u16 = 3;
const OVERRUN: u16 = 4;

/// `RTM_NEWADDR` as a 6.1 kernel sends it: 192.0.2.2/24 on `eth0`, which has index 2.
pub(crate) const ETH0_IPV4: &str = "021880000200000008000100c000020208000200c000020208000400c00002ff0900030065746830000000000800\
    08008000000014000600ffffffffffffffff1000000010000000";
/// `fd00::2/64` on the same interface.
pub(crate) const ETH0_IPV6: &str = "0a4080000200000014000100fd00000000000000000000000000000214000600ffffffffffffffff100000001000\
    00000800080080000000";

pub(crate) fn unhex(hex: &str) -> Vec<u8> {
    let pairs = (0..hex.len()).step_by(2).map(|at| &hex[at..at + 2]);
    pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect()
}

pub(crate) fn message(kind: u16, flags: u16, sequence: u32, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(16 + body.len()).unwrap();
    let mut message = [
        &length.to_ne_bytes()[..],
        &kind.to_ne_bytes(),
        &flags.to_ne_bytes(),
        &sequence.to_ne_bytes(),
        &4711_u32.to_ne_bytes(),
        body,
    ]
    .concat();
    message.resize(message.len().next_multiple_of(4), 0);
    message
}

#[test]
fn an_answer_ends_with_its_status() {
    let body = unhex(ETH0_IPV4);
    let item = |flags, sequence| message(libc::RTM_NEWADDR, flags, sequence, &body);
    let status = |kind, sequence, code: i32| message(kind, 0, sequence, &code.to_ne_bytes());
    let done = status(DONE, SEQUENCE, 0);
    let refusal = |code| Err(io::Error::from_raw_os_error(code).kind());
    let malformed = || Err(io::ErrorKind::InvalidData);

    // name, datagram, (complete, bodies, interrupted)
    let cases = [
        ("nothing", vec![], Ok((false, 0, false))),
        ("an item", item(2, SEQUENCE), Ok((false, 1, false))),
        (
            "items and the end",
            [item(2, SEQUENCE), item(2, SEQUENCE), done.clone()].concat(),
            Ok((true, 2, false)),
        ),
        ("the end of an old kernel", message(DONE, 0, SEQUENCE, &[]), Ok((true, 0, false))),
        ("an acknowledgement", status(ERROR, SEQUENCE, 0), Ok((true, 0, false))),
        ("a list that changed", [item(2 | DUMP_INTERRUPTED, SEQUENCE), done].concat(), Ok((true, 1, true))),
        (
            "a list that changed at its end",
            message(DONE, DUMP_INTERRUPTED, SEQUENCE, &[0; 4]),
            Ok((true, 0, true)),
        ),
        ("an earlier request's item", item(2, SEQUENCE - 1), Ok((false, 0, false))),
        ("an earlier request's failure", status(ERROR, SEQUENCE - 1, -1), Ok((false, 0, false))),
        ("a notice to all", item(0, 0), Ok((false, 0, false))),
        ("a refusal", status(ERROR, SEQUENCE, -libc::EEXIST), refusal(libc::EEXIST)),
        (
            "a list that failed",
            [item(2, SEQUENCE), status(DONE, SEQUENCE, -libc::EPERM)].concat(),
            refusal(libc::EPERM),
        ),
        (
            "a refusal with the request",
            message(ERROR, 0, SEQUENCE, &[(-libc::EPERM).to_ne_bytes(), [9; 4]].concat()),
            refusal(libc::EPERM),
        ),
        ("an error above zero", status(ERROR, SEQUENCE, 17), malformed()),
        ("the lowest of errors", status(ERROR, SEQUENCE, i32::MIN), malformed()),
        ("a status cut short", message(ERROR, 0, SEQUENCE, &[0, 0]), malformed()),
        ("another object", message(libc::RTM_NEWLINK, 2, SEQUENCE, &[0; 16]), malformed()),
        ("data lost", message(OVERRUN, 0, SEQUENCE, &[]), malformed()),
        ("a header cut short", item(2, SEQUENCE)[..15].to_vec(), malformed()),
        ("a body cut short", item(2, SEQUENCE)[..40].to_vec(), malformed()),
        ("a length of nothing", vec![0; 16], malformed()),
    ];
    for (name, datagram, expected) in cases {
        let mut answer = Answer::new(libc::RTM_GETADDR, SEQUENCE);
        let taken =
            answer.take(&datagram).map(|complete| (complete, answer.bodies.len(), answer.interrupted));
        assert_eq!(taken.map_err(|error| error.kind()), expected, "{name}");
    }
}

#[test]
fn answers_are_matched_by_sequence_number() {
    let refused = |sequence, errno: i32| message(ERROR, 0, sequence, &errno.to_ne_bytes());
    let route = |sequence| message(libc::RTM_NEWROUTE, 0, sequence, &[0; 12]);
    let outcomes = |datagrams: &[Vec<u8>]| -> io::Result<Vec<&'static str>> {
        let mut answers = Answers::new(libc::RTM_GETROUTE, u32::MAX, 2);
        for datagram in datagrams {
            answers.take(datagram)?;
        }
        let outcomes = answers.outcomes.iter().map(|outcome| match outcome {
            None => "none",
            Some(Ok(body)) if body.is_empty() => "confirmed",
            Some(Ok(_)) => "route",
            Some(Err(error)) if error.raw_os_error() == Some(libc::ENETUNREACH) => "unreachable",
            Some(Err(_)) => "malformed",
        });
        Ok(outcomes.collect())
    };
    let unreachable = -libc::ENETUNREACH;
    let cases = [
        ("nothing", vec![], Ok(vec!["none", "none"])),
        ("in order", vec![route(u32::MAX), route(0)], Ok(vec!["route", "route"])),
        (
            "in reverse order, one refused",
            vec![refused(0, unreachable), route(u32::MAX)],
            Ok(vec!["route", "unreachable"]),
        ),
        ("answers to other requests", vec![route(1), route(u32::MAX - 1)], Ok(vec!["none", "none"])),
        ("confirmed", vec![refused(0, 0)], Ok(vec!["none", "confirmed"])),
        ("another object", vec![message(libc::RTM_NEWLINK, 0, 0, &[0; 16])], Err(io::ErrorKind::InvalidData)),
    ];
    for (name, datagrams, expected) in cases {
        assert_eq!(outcomes(&datagrams).map_err(|error| error.kind()), expected, "{name}");
    }
}

#[test]
fn the_time_limit_begins_again_with_each_datagram() {
    let silence = Duration::from_millis(500);
    let socket = connect(libc::NETLINK_ROUTE, false).unwrap();
    for sequence in 0..2 {
        send(&socket, &message(NLMSG_NOOP, NLM_F_ACK, sequence, &[])).unwrap();
    }
    let mut received = 0;
    let take_slowly = |_: &[u8]| {
        received += 1;
        if received == 1 {
            std::thread::sleep(silence);
        }
        Ok(received == 2)
    };
    receive(&socket, &mut Vec::with_capacity(DATAGRAM), silence, take_slowly).unwrap();
}
