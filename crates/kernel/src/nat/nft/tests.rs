mod kernel;
mod properties;

use super::{TableChange, last_change};

/// A netlink message with one attribute.
fn message(kind: u16, attribute: u16, value: &[u8]) -> Vec<u8> {
    let mut body = vec![1, 0, 0, 0];
    body.extend(u16::try_from(4 + value.len()).unwrap().to_ne_bytes());
    body.extend(attribute.to_ne_bytes());
    body.extend(value);
    body.resize(body.len().next_multiple_of(4), 0);
    let mut message = u32::try_from(16 + body.len()).unwrap().to_ne_bytes().to_vec();
    message.extend(kind.to_ne_bytes());
    message.extend([0; 10]);
    message.extend(body);
    message
}

#[test]
fn the_latest_change_of_our_table_is_reported() {
    const NEW: u16 = 0xa00;
    const DELETED: u16 = 0xa02;
    const RULE: u16 = 0xa06;
    let ours = |kind| message(kind, 1, b"lvsd\0");
    let cases = [
        ("nothing", vec![], TableChange::None),
        (
            "another table",
            vec![message(NEW, 1, b"filter\0"), message(DELETED, 1, b"lvsd2\0")],
            TableChange::None,
        ),
        ("another attribute", vec![message(RULE, 2, b"lvsd\0")], TableChange::None),
        ("a rule", vec![ours(RULE)], TableChange::Changed),
        ("deleted", vec![ours(RULE), ours(DELETED)], TableChange::Deleted),
        ("deleted and made anew", vec![ours(DELETED), ours(NEW)], TableChange::Changed),
        (
            "another one deleted after it",
            vec![ours(DELETED), message(DELETED, 1, b"filter\0")],
            TableChange::Deleted,
        ),
        ("cut short", vec![ours(DELETED), ours(NEW)[..18].to_vec()], TableChange::Changed),
        (
            "an attribute that is too long",
            vec![message(NEW, 1, b"")[..20].to_vec(), vec![0xff; 4]],
            TableChange::Changed,
        ),
    ];
    for (name, messages, expected) in cases {
        assert_eq!(last_change(&messages.concat()).unwrap_or_default(), expected, "{name}");
    }
}
