//! Parses networks and mail addresses, including the spellings that ipnet and lettre refuse but existing files contain.

use std::net::Ipv4Addr;

use ipnet::IpNet;
use lettre::Address;
use lettre::message::Mailbox;

/// Parses an address with a prefix length. IPv4 octets may have leading zeros, and are still decimal: `192.168.010.0/24`.
#[must_use]
pub fn network(text: &str) -> Option<IpNet> {
    if let Ok(network) = text.parse() {
        return Some(network);
    }
    let (address, length) = text.split_once('/')?;
    let octets: Option<Vec<u8>> = address.split('.').map(octet).collect();
    let octets: [u8; 4] = octets?.try_into().ok()?;
    format!("{}/{length}", Ipv4Addr::from(octets)).parse().ok()
}

fn octet(text: &str) -> Option<u8> {
    let is_number = text.len() <= 3 && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { text.parse().ok() } else { None }
}

/// Parses a mail address, which may have a display name. The domain may contain `_`, as the names of internal hosts often do.
#[must_use]
pub fn mailbox(text: &str) -> Option<Mailbox> {
    if let Ok(mailbox) = text.parse() {
        return Some(mailbox);
    }
    let (head, tail) = text.rsplit_once('@')?;
    // lettre checks everything else, with a letter in the place of each `_`.
    let checked: Mailbox = format!("{head}@{}", tail.replace('_', "x")).parse().ok()?;
    let domain = tail.trim_start().get(..checked.email.domain().len())?;
    let email = Address::new_dangerous(checked.email.user(), domain);
    let is_checked = domain.replace('_', "x") == checked.email.domain();
    is_checked.then(|| Mailbox::new(checked.name, email))
}

#[cfg(test)]
mod tests {
    use super::{mailbox, network};

    #[test]
    fn octets_with_leading_zeros_are_decimal() {
        assert_eq!(network("192.168.010.000/24"), "192.168.10.0/24".parse().ok());
        for text in
            ["192.168.0010.0/24", "192.168.+10.0/24", "192.168.010/24", "010.0.0.0/33", "010.0.0.256/8"]
        {
            assert_eq!(network(text), None, "{text}");
        }
    }

    #[test]
    fn a_domain_may_contain_underscores_but_no_other_punctuation() {
        let parsed = mailbox("On call <on_call@_mail_gw.corp>").unwrap();
        assert_eq!(parsed.name.as_deref(), Some("On call"));
        assert_eq!(parsed.email.to_string(), "on_call@_mail_gw.corp");
        for text in ["ops@mail_gw corp", "ops@mail_gw>\r\nDATA", "ops@mail_gw;corp", "@mail_gw", "mail_gw"] {
            assert_eq!(mailbox(text), None, "{text}");
        }
    }
}
