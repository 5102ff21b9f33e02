//! Short texts that have parsers of their own.

use failover::keys::KeyRing;
use ipvs::ConnectionEntry;
use lvsd::config::{Period, parse_duration, text};
use lvsd::kernel::{InterfaceAddress, Sysctl};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::damage::damaged;

const CONNECTION: &str = "UDP C000020A 0000 C000020A 13C4 7F000001 13C4 NONE 57 sip ";

fn like(texts: &[&str]) -> impl Strategy<Value = String> + use<> {
    let files = texts.iter().map(|text| text.as_bytes().to_vec()).collect();
    damaged(files, b"{},-./: \n#019", 0..3).prop_map(|bytes| text::decode(&bytes).into_owned())
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn damaged_keys_are_not_shown(file in like(&["auth 1\n1 sha256 0123456789-marker\n2 sha1 0123456789-marker\n"])) {
        let shown = KeyRing::parse(&file).map_or_else(|error| error.to_string(), |keys| keys.warnings().concat());
        prop_assert!(!shown.contains("marker"), "{}", shown);
    }

    #[test]
    fn a_period_is_read_as_it_is_printed(written in like(&["wd {Mon-Fri} hr {9am-5pm}, yr {2026} md {1 15}"])) {
        if let Ok(period) = Period::parse(&written) {
            prop_assert_eq!(Period::parse(&period.to_string()).ok(), Some(period));
        }
    }

    #[test]
    fn durations_cause_no_panic(written in "(-?[0-9]{0,22}(\\.[0-9]{0,12})?(ms|s|m|h|d|.)){1,2}") {
        let _ = parse_duration(&written);
    }

    #[test]
    fn saved_names_are_read_as_they_are_printed(
        written in like(&["192.0.2.1/24 on eth0", "net.ipv4.conf.eth0.arp_ignore", "net.ipv4.vs.conntrack"]),
    ) {
        if let Ok(address) = written.parse::<InterfaceAddress>() {
            prop_assert_eq!(address.to_string().parse().ok(), Some(address));
        }
        if let Ok(sysctl) = written.parse::<Sysctl>() {
            prop_assert_eq!(sysctl.to_string().parse().ok(), Some(sysctl));
        }
    }

    #[test]
    fn data_of_a_client_does_not_hide_its_connection(data: Vec<u8>, wrong in like(&[CONNECTION])) {
        let line = [CONNECTION.as_bytes(), &data].concat();
        prop_assert_eq!(ConnectionEntry::parse_bytes(&line).map(|entry| entry.expires), Some(57));
        let _ = ConnectionEntry::parse(&wrong);
    }

    #[test]
    fn any_bytes_are_kept_in_a_text(bytes: Vec<u8>) {
        prop_assert_eq!(&text::to_bytes(&text::from_bytes(&bytes)), &bytes);
        let utf16 = [&[0xff, 0xfe], &bytes[..]].concat();
        prop_assert!(text::decode(&utf16).chars().count() <= bytes.len().div_ceil(2));
    }
}
