use std::net::{IpAddr, SocketAddr};

use config::Interface;

use super::{CTA_ID, CTA_TUPLE_ORIG, CTA_TUPLE_REPLY, Flow, StaleFlows, Tuple, flow_identifier, parse_flow};
use crate::nat::rules::tests::rules;

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = u16::try_from(4 + value.len()).unwrap().to_ne_bytes().to_vec();
    bytes.extend(kind.to_ne_bytes());
    bytes.extend(value);
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

fn tuple(from: [u8; 4], to: [u8; 4], ports: [u16; 2]) -> Vec<u8> {
    let ip = [attribute(1, &from), attribute(2, &to)].concat();
    let [source, destination] = ports.map(u16::to_be_bytes);
    let carried = [attribute(1, &[17]), attribute(2, &source), attribute(3, &destination)].concat();
    [attribute(0x8001, &ip), attribute(0x8002, &carried)].concat()
}

/// An SNMP request of 192.168.71.21 as 192.168.71.205.
fn entry() -> Vec<u8> {
    let original = tuple([192, 168, 71, 21], [192, 168, 4, 9], [40_000, 161]);
    let reply = tuple([192, 168, 4, 9], [192, 168, 71, 205], [161, 40_000]);
    [
        vec![2, 0, 0, 0],
        attribute(CTA_TUPLE_ORIG | 0x8000, &original),
        attribute(CTA_TUPLE_REPLY | 0x8000, &reply),
        attribute(7, &30_u32.to_be_bytes()),
        attribute(CTA_ID, &[1, 2, 3, 4]),
    ]
    .concat()
}

#[test]
fn an_entry_is_parsed_and_identified() {
    let expected = Flow {
        protocol: 17,
        original: Tuple {
            source: "192.168.71.21:40000".parse().unwrap(),
            destination: "192.168.4.9:161".parse().unwrap(),
        },
        reply: Tuple {
            source: "192.168.4.9:161".parse().unwrap(),
            destination: "192.168.71.205:40000".parse().unwrap(),
        },
    };
    assert_eq!(parse_flow(&entry()).unwrap(), Some(expected));
    let original = tuple([192, 168, 71, 21], [192, 168, 4, 9], [40_000, 161]);
    let wanted =
        [vec![2, 0, 0, 0], attribute(CTA_TUPLE_ORIG | 0x8000, &original), attribute(CTA_ID, &[1, 2, 3, 4])];
    assert_eq!(flow_identifier(&entry()).unwrap(), wanted.concat());
}

#[test]
fn damaged_entries_cause_no_panic() {
    let whole = entry();
    for length in 0..whole.len() {
        let cut = whole.get(..length).unwrap_or_default();
        let read = parse_flow(cut);
        assert!(
            read.is_err() || read.is_ok_and(|it| it.is_none_or(|it| Some(it) == parse_flow(&whole).unwrap()))
        );
        let _ = flow_identifier(cut);
    }
    for at in 0..whole.len() {
        for value in [0, 1, 0x7f, 0xff] {
            let mut altered = whole.clone();
            altered[at] = value;
            let _ = (parse_flow(&altered), flow_identifier(&altered));
        }
    }
}

const UDP: u8 = 17;
const TCP: u8 = 6;
const ICMP: u8 = 1;
const WEB: &str = "192.168.71.205";
const HOST: &str = "192.168.71.21";

/// A flow between two addresses, whose replies go to `answered`.
fn flow(protocol: u8, from: &str, (to, port): (&str, u16), answered: &str) -> Flow {
    let endpoint = |address: &str, port| SocketAddr::new(address.parse().unwrap(), port);
    Flow {
        protocol,
        original: Tuple { source: endpoint(from, 40_000), destination: endpoint(to, port) },
        reply: Tuple { source: endpoint(to, port), destination: endpoint(answered, 40_000) },
    }
}

fn is_stale(vips: &[&str], flow: &Flow) -> bool {
    let address = |text: &str| -> IpAddr { text.parse().unwrap() };
    let stale = StaleFlows {
        rules: rules(vips),
        former_sources: [WEB, "192.168.71.206", "192.168.71.207"].map(address).into(),
        local: [HOST, WEB].map(address).into(),
        ..StaleFlows::default()
    };
    let is_far = flow.original.destination.ip().to_string().starts_with("10.");
    stale.contains(flow, Interface::new(if is_far { "eth9" } else { "eth0" }).as_ref())
}

#[test]
fn flows_with_a_wrong_source_are_stale() {
    let snmp = ("192.168.4.9", 161);
    let cases = [
        ("began before the rule", &["web"][..], flow(UDP, HOST, snmp, HOST), true),
        ("began after it", &["web"], flow(UDP, HOST, snmp, WEB), false),
        ("sent by the vip itself", &["web"], flow(UDP, WEB, snmp, WEB), false),
        ("to another port", &["web"], flow(UDP, HOST, ("192.168.4.9", 162), HOST), false),
        ("to another network", &["web"], flow(UDP, HOST, ("192.168.5.9", 161), HOST), false),
        ("by another interface", &["web"], flow(UDP, HOST, ("10.0.0.1", 123), HOST), false),
        ("by the rule's interface", &["web"], flow(UDP, HOST, ("192.168.5.9", 123), HOST), true),
        ("ICMP by any interface", &["web"], flow(ICMP, HOST, ("10.0.0.1", 0), HOST), true),
        ("to this machine", &["web"], flow(UDP, "192.168.71.9", (HOST, 123), "192.168.71.9"), false),
        ("to a service", &["web"], flow(UDP, "192.168.71.9", (WEB, 123), "192.168.71.9"), false),
        ("a heartbeat", &["web"], flow(UDP, "192.168.68.201", ("192.168.68.202", 694), HOST), false),
        (
            "a connection keeps its source",
            &["mail"],
            flow(TCP, "192.168.68.9", ("10.0.0.1", 25), HOST),
            false,
        ),
        ("the vip moved away", &[], flow(UDP, HOST, snmp, WEB), true),
        (
            "the vip of a connection moved away",
            &[],
            flow(TCP, HOST, ("10.0.0.1", 25), "192.168.71.207"),
            true,
        ),
        ("a source of another program", &[], flow(UDP, HOST, snmp, "192.168.71.99"), false),
        ("the rule was removed, the vip was not", &["web"], flow(UDP, HOST, ("192.168.4.9", 162), WEB), true),
        ("the same for a connection", &["web"], flow(TCP, HOST, ("192.168.4.9", 162), WEB), false),
        ("not masqueraded yet", &[], flow(UDP, "192.168.68.9", ("192.168.4.9", 53), "192.168.68.9"), true),
        ("masqueraded", &[], flow(UDP, "192.168.68.9", ("192.168.4.9", 53), HOST), false),
    ];
    for (name, vips, flow, expected) in cases {
        assert_eq!(is_stale(vips, &flow), expected, "{name}");
    }
}
