//! Parses the `real` lines of `ldirectord.cf`, which define realservers.

use std::net::IpAddr;

use ipvs::{Destination, Encapsulation, Forward, Thresholds, Weight};

use super::syntax::text;
use crate::import::directive::Directive;
use crate::import::machine::Machine;
use crate::import::range;

/// A `real` line of ldirectord: `FIRST[->LAST][:PORT] METHOD [WEIGHT] ["REQUEST", "RECEIVE"] [l:LOWER] [u:UPPER]`.
pub(super) struct Real<'a> {
    pub(super) first: &'a str,
    pub(super) last: Option<&'a str>,
    pub(super) port: Option<&'a str>,
    pub(super) destination: Destination,
    /// The realserver's own request and expected response, which override `request` and `receive`.
    pub(super) check: Option<(&'a str, &'a str)>,
}

impl<'a> Real<'a> {
    pub(super) fn parse(line: &'a Directive) -> Result<Self, String> {
        let value = text(line);
        // The default is a lone closing quote, so that a line without quotes passes the next split.
        let (before, quoted) = value.split_once('"').unwrap_or((value, "\""));
        let (quoted, after) = quoted.rsplit_once('"').ok_or("a quotation mark is missing")?;
        let check = quoted.split_once('"').and_then(|(request, rest)| {
            let (_, receive) = rest.split_once('"')?;
            Some((request, receive))
        });
        if check.is_none() && !quoted.is_empty() {
            return Err("write \"REQUEST\", \"RECEIVE\" after the weight".to_owned());
        }

        let mut words = before.split_whitespace().chain(after.split_whitespace());
        let (hosts, port) = split_port(words.next().unwrap_or_default());
        let forward = method(words.next().ok_or("the method is missing: gate, masq or ipip")?)?;
        let mut weight = Weight::ONE;
        let mut lower = 0;
        let mut upper = 0;
        // ldirectord ignores a `-w` before the weight.
        for word in words.filter(|word| *word != "-w") {
            let number = |text: &str| text.parse::<u32>().map_err(|_| format!("{word:?} is not a number"));
            match word.split_once(':') {
                Some(("l", limit)) => lower = number(limit)?,
                Some(("u", limit)) => upper = number(limit)?,
                _ => weight = Weight::new(number(word)?).map_err(|error| error.to_string())?,
            }
        }

        let thresholds = match (upper, lower) {
            (0, 0) => Thresholds::NONE,
            _ => Thresholds::new(upper, lower).map_err(|error| error.to_string())?,
        };
        let (first, last) = hosts.split_once("->").map_or((hosts, None), |(first, last)| (first, Some(last)));
        Ok(Self { first, last, port, destination: Destination { forward, weight, thresholds }, check })
    }

    pub(super) fn addresses(
        &self,
        machine: &Machine,
    ) -> Result<impl ExactSizeIterator<Item = IpAddr> + use<>, String> {
        let first = address(self.first, machine)?;
        let last = self.last.map_or(Ok(first), |last| address(last, machine))?;
        range::between(first, last)
    }
}

pub(super) fn address(host: &str, machine: &Machine) -> Result<IpAddr, String> {
    machine.resolve(host.trim_start_matches('[').trim_end_matches(']'))
}

/// Splits `HOST[:PORT]`. A colon can be part of an IPv6 address in brackets.
pub(super) fn split_port(text: &str) -> (&str, Option<&str>) {
    text.rsplit_once(':')
        .filter(|(_, port)| !port.ends_with(']'))
        .map_or((text, None), |(host, port)| (host, Some(port)))
}

pub(super) fn method(name: &str) -> Result<Forward, String> {
    match name {
        "gate" => Ok(Forward::Route),
        "masq" => Ok(Forward::Masquerade),
        "ipip" => Ok(Forward::Tunnel(Encapsulation::Ipip)),
        _ => Err(format!("{name:?} is not a method: use gate, masq or ipip")),
    }
}
