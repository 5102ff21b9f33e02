use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::*;

/// Asserts that a value is printed, serialised and parsed as this word.
#[track_caller]
fn assert_word<T>(value: &T, word: &str)
where
    T: fmt::Debug + fmt::Display + PartialEq + Serialize + DeserializeOwned,
{
    assert_eq!(value.to_string(), word);
    assert_eq!(json!(value), json!(word));
    assert_eq!(&serde_json::from_value::<T>(json!(word)).unwrap(), value);
}

#[test]
fn released_words_keep_their_spelling() {
    assert_word(&Role::Director, "director");
    assert_word(&Role::Witness, "witness");

    assert_word(&Policy::Stop, "stop");
    assert_word(&Policy::Freeze, "freeze");
    assert_word(&Policy::Ignore, "ignore");

    assert_word(&ForwardingMethod::Nat, "nat");
    assert_word(&ForwardingMethod::DirectRouting, "dr");
    assert_word(&ForwardingMethod::Tunnel, "tun");
    assert_word(&ForwardingMethod::Local, "local");

    assert_word(&OverrideAction::Drain, "drain");
    assert_word(&OverrideAction::Disable, "disable");
    assert_word(&OverrideAction::Enable, "enable");
    assert_word(&OverrideAction::Weight, "weight");

    assert_word(&ServiceProtocol::ChecksOnly, "");
    assert_word(&ServiceProtocol::FirewallMark, "fwm");
    assert_word(&ServiceProtocol::from(Protocol::Sctp), "sctp");
    assert_word(&ServiceProtocol::Transport(vec![Protocol::Tcp, Protocol::Udp]), "tcp,udp");
}

#[test]
fn words_of_a_later_release_are_kept() {
    assert_word(&Role::Other("Observer".into()), "Observer");
    assert_word(&Policy::Other("demote".into()), "demote");
    assert_word(&ForwardingMethod::Other("fullnat".into()), "fullnat");
    assert_word(&OverrideAction::Other("pause".into()), "pause");
    let protocols = vec![Protocol::Tcp, Protocol::Other("quic".into())];
    assert_word(&ServiceProtocol::Transport(protocols), "tcp,quic");
}
