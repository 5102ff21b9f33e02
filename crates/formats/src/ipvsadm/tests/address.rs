//! Numbers and addresses as the C library reads them.

use std::net::Ipv4Addr;

use crate::ipvsadm::address::{atoi, inet_aton, parse_number};

#[test]
fn whole_numbers() {
    let rows = [
        ("0", Some(0)),
        ("7", Some(7)),
        (" 7", Some(7)),
        ("\t+7", Some(7)),
        ("007", Some(7)),
        ("100", Some(100)),
        ("101", None),
        ("-1", None),
        ("++1", None),
        ("+-1", None),
        ("-", None),
        ("+", None),
        ("", None),
        (" ", None),
        ("7 ", None),
        ("0x7", None),
        ("seven", None),
        ("99999999999999999999", None),
    ];
    for (text, expected) in rows {
        assert_eq!(parse_number(text, 0..=100_u32), expected, "{text:?}");
    }
}

#[test]
fn leading_numbers() {
    for (text, expected) in [("64", 64), ("64foo", 64), (" +9", 9), ("foo", 0), ("", 0), ("-1", 0)] {
        assert_eq!(atoi(text), expected, "{text:?}");
    }
}

#[test]
fn ipv4_addresses() {
    let rows = [
        ("1.2.3.4", Some([1, 2, 3, 4])),
        ("1.2", Some([1, 0, 0, 2])),
        ("1.2.65535", Some([1, 2, 255, 255])),
        ("80", Some([0, 0, 0, 80])),
        ("0x01020304", Some([1, 2, 3, 4])),
        ("010.0.0.1", Some([8, 0, 0, 1])),
        ("0x7f.1", Some([127, 0, 0, 1])),
        ("4294967295", Some([255; 4])),
        ("1.2.3.6 x", Some([1, 2, 3, 6])),
        ("0", Some([0; 4])),
        ("", None),
        (" 1.2.3.4", None),
        ("256.1.1.1", None),
        ("1.2.3.4.5", None),
        ("1.2.65536", None),
        ("4294967296", None),
        ("1..2", None),
        ("1.2.3.", None),
        ("08.1.1.1", None),
        ("0x", None),
        ("0x+1", None),
        ("0x.1", None),
        ("-1", None),
        ("+1", None),
        ("localhost", None),
    ];
    for (text, expected) in rows {
        assert_eq!(inet_aton(text), expected.map(Ipv4Addr::from), "{text:?}");
    }
}
