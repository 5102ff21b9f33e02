//! `-R` reads what `-S` writes.

use ipvs::{
    ConnectionEntry, DestinationListing, Endpoint, Forward, Netmask, Protocol, ServiceEntry, ServiceId,
    ServiceListing, Statistics, Table, arbitrary,
};
use proptest::prelude::*;

use super::{SampleNames, table};
use crate::ipvsadm::{ConnectionText, Names, Numeric, SaveText, parse, restore};

fn observed(table: &Table) -> Vec<ServiceListing> {
    let destination = |(endpoint, destination): (&Endpoint, &_)| DestinationListing {
        endpoint: *endpoint,
        destination: *destination,
        active: 0,
        inactive: 0,
        persistent: 0,
        statistics: Statistics::default(),
    };
    let service = |(id, entry): (&ServiceId, &ServiceEntry)| ServiceListing {
        id: *id,
        service: entry.service.clone(),
        statistics: Statistics::default(),
        destinations: entry.destinations.iter().map(destination).collect(),
    };
    table.iter().map(service).collect()
}

fn save(table: &Table, names: &dyn Names) -> String {
    SaveText { services: &observed(table), names }.to_string()
}

/// The part of a table that ipvsadm has options for.
fn expressible(table: Table) -> Table {
    table.into_iter().map(|(id, entry)| (id, expressible_service(id, entry))).collect()
}

fn expressible_service(id: ServiceId, entry: ServiceEntry) -> ServiceEntry {
    let mut service = entry.service;
    if service.persistence.is_none() {
        service.netmask = Netmask::Host;
    }
    if let ServiceId::Address { protocol: Protocol::Tcp | Protocol::Sctp, .. } = id {
        service.one_packet = false;
    }
    let destinations = entry.destinations.into_iter().filter_map(|(endpoint, mut destination)| {
        let port = match id {
            ServiceId::Address { endpoint, .. } => endpoint.port(),
            ServiceId::Mark { .. } => endpoint.port(),
        };
        let port = match destination.forward {
            Forward::Bypass => return None,
            Forward::Masquerade => endpoint.port(),
            Forward::Local => {
                destination.forward = Forward::Route;
                port
            }
            Forward::Route | Forward::Tunnel(_) => port,
        };
        Some((Endpoint::new(endpoint.address(), port).expect("a valid endpoint"), destination))
    });
    ServiceEntry { service, destinations: destinations.collect() }
}

const WORDS: [&str; 30] = [
    "-A",
    "-E",
    "-D",
    "-a",
    "-e",
    "-d",
    "-L",
    "-Z",
    "-S",
    "--set",
    "-t",
    "-u",
    "-f",
    "-6",
    "-r",
    "-M",
    "-p",
    "-b",
    "-i",
    "-m",
    "--tun-type",
    "gue",
    "1.2.3.4:80",
    "[::1]:80",
    "5",
    "--",
    "-Lnc",
    "--stats",
    "=",
    "",
];

proptest! {
    #[test]
    fn saved_tables_can_be_restored(any in arbitrary::table()) {
        let wanted = expressible(any);
        for names in [&Numeric as &dyn Names, &SampleNames] {
            let text = save(&wanted, names);
            prop_assert_eq!(&table(&text), &wanted, "{}", text);
        }
    }

    #[test]
    fn saved_tables_are_valid_input(any in arbitrary::table()) {
        let text = save(&any, &Numeric);
        prop_assert!(restore("ipvsadm", &text, &Numeric).is_ok(), "{}", text);
    }

    #[test]
    fn parse_never_panics(
        words in prop::collection::vec(prop_oneof![
            4 => prop::sample::select(WORDS.to_vec()).prop_map(str::to_owned),
            1 => any::<String>(),
        ], 0..8)
    ) {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let _ = parse("ipvsadm", &words, &SampleNames);
    }

    #[test]
    fn connection_lines_never_panic(
        line in any::<String>(),
        words in prop::collection::vec("[0-9A-F:.]{0,9}|TCP|NONE", 0..13),
    ) {
        for line in [line, words.join(" ")] {
            if let Some(entry) = ConnectionEntry::parse(&line) {
                let _ = ConnectionText { entry, engines: true, names: &SampleNames }.to_string();
            }
        }
    }
}

#[test]
fn objects_without_an_option_are_reported() {
    let mut any =
        table("-A -t 1.2.3.4:80 -s rr\n-a -t 1.2.3.4:80 -r 10.0.0.1:80 -m\n-A -t 1.2.3.5:80 -p 5\n");
    for entry in any.values_mut() {
        for destination in entry.destinations.values_mut() {
            destination.forward = Forward::Bypass;
        }
    }
    let every_port = "tcp 1.2.3.6:0".parse().expect("an id");
    let entry = any.values().next().expect("the first").clone();
    any.insert(every_port, entry);

    let services = observed(&any);
    let text = SaveText { services: &services, names: &Numeric };
    assert_eq!(text.to_string(), "-A -t 1.2.3.4:80 -s rr\n-A -t 1.2.3.5:80 -s wlc -p 5\n");
    assert_eq!(
        text.left_out().collect::<Vec<_>>(),
        [
            "service tcp 1.2.3.6:0: every port needs persistence",
            "destination 10.0.0.1:80 of tcp 1.2.3.4:80: no option says bypass",
        ]
    );
}
