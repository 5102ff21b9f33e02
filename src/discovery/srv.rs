//! Looks up SRV records (RFC 2782). The system's resolver has no function for them.

use std::collections::HashMap;
use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use domain::base::iana::Rcode;
use domain::base::{Message, Name, ParsedName, Rtype};
use domain::rdata::{A, Aaaa, Srv};
use domain::resolv::StubResolver;
use domain::resolv::stub::Answer;
use domain::resolv::stub::conf::{ResolvConf, ServerConf, Transport};

use crate::config::{Preference, Server, names};

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Some servers leave out records that do not fit into a datagram, without saying so. It has 1232 bytes, and a record at most 300.
const MAYBE_SHORTENED: usize = 900;

/// Returns the realservers, and for how long the answer is valid.
pub(super) fn look_up(name: &str) -> anyhow::Result<(Vec<Server>, Duration)> {
    let name: Name<Vec<u8>> = name.parse()?;
    let mut conf = ResolvConf::new();
    for line in fs::read_to_string(RESOLV_CONF).unwrap_or_default().lines() {
        // The parser ends at the first line that it does not know.
        drop(conf.parse(&mut line.as_bytes()));
    }
    conf.finalize();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let answer = runtime.block_on(query(&name, &conf))?;
    servers(answer.for_slice_ref(), |host| {
        names::addresses(host).with_context(|| format!("its target {host}"))
    })
}

/// Asks one name server after the other, as the system's resolver does. [`StubResolver`] would take any of them, and accept a refusal.
async fn query(name: &Name<Vec<u8>>, conf: &ResolvConf) -> anyhow::Result<Answer> {
    let mut result = Err(anyhow!("no name server of {RESOLV_CONF} answers"));
    for server in &conf.servers {
        let ask = async |transport| {
            let conf = ResolvConf {
                servers: vec![ServerConf { transport, ..server.clone() }],
                options: conf.options.clone(),
            };
            StubResolver::from_conf(conf).query((name, Rtype::SRV)).await
        };
        let Ok(mut answer) = ask(Transport::UdpTcp).await else { continue };
        if answer.as_slice().len() > MAYBE_SHORTENED {
            answer = ask(Transport::Tcp).await.unwrap_or(answer);
        }
        if matches!(answer.header().rcode(), Rcode::NOERROR | Rcode::NXDOMAIN) {
            return Ok(answer);
        }
        result = Ok(answer);
    }
    result
}

/// `addresses_of` is for targets whose addresses the answer lacks. If one fails, all fails: a part must not replace the whole.
fn servers(
    answer: Message<&[u8]>,
    addresses_of: impl Fn(&str) -> anyhow::Result<Vec<IpAddr>>,
) -> anyhow::Result<(Vec<Server>, Duration)> {
    match answer.header().rcode() {
        Rcode::NOERROR if answer.header().tc() => {
            bail!("the answer is truncated; permit TCP to the name server")
        }
        Rcode::NOERROR => {}
        Rcode::NXDOMAIN => bail!("there is no such name; write it with its whole domain"),
        other => bail!("the name server answers {other}"),
    }
    let mut known: HashMap<ParsedName<&[u8]>, Vec<IpAddr>> = HashMap::new();
    for record in answer.additional()? {
        let record = record?;
        let v4 = record.to_record::<A>()?.map(|it| IpAddr::from(it.data().addr()));
        let v6 = record.to_record::<Aaaa>()?.map(|it| IpAddr::from(it.data().addr()));
        known.entry(record.owner().deref_octets()).or_default().extend(v4.or(v6));
    }
    let (mut servers, mut valid) = (Vec::new(), Duration::MAX);
    for record in answer.answer()?.limit_to::<Srv<ParsedName<_>>>() {
        let record = record?;
        let srv = record.data();
        valid = valid.min(record.ttl().into_duration());
        // This target means that there is no service.
        if srv.target().is_root() {
            continue;
        }
        let addresses = match known.get(srv.target()).filter(|addresses| !addresses.is_empty()) {
            Some(addresses) => addresses.clone(),
            None => addresses_of(&format!("{}.", srv.target()))?,
        };
        let preference = Some(Preference { priority: srv.priority(), weight: srv.weight() });
        servers.extend(addresses.into_iter().map(|address| Server {
            address,
            port: Some(srv.port()),
            preference,
        }));
    }
    Ok((servers, valid))
}

#[cfg(test)]
mod tests {
    use domain::base::MessageBuilder;
    use proptest::prelude::*;

    use super::*;

    fn answer(targets: &[&str]) -> Vec<u8> {
        let name = |text: &str| text.parse::<Name<Vec<u8>>>().unwrap();
        let mut message = MessageBuilder::new_vec().answer();
        for (number, target) in (1..).zip(targets) {
            message
                .push((
                    name("_http._tcp.example"),
                    3 + u32::from(number),
                    Srv::new(number, 5, 8080, name(target)),
                ))
                .unwrap();
        }
        let mut message = message.additional();
        message.push((name("A.example"), 60, A::from_octets(192, 0, 2, 1))).unwrap();
        message.finish()
    }

    fn read(answer: &[u8]) -> anyhow::Result<(Vec<Server>, Duration)> {
        let hosts =
            |host: &str| (host == "b.example.").then(|| vec![[192, 0, 2, 2].into()]).context("unknown");
        servers(Message::from_octets(answer)?, hosts)
    }

    #[test]
    fn each_target_needs_an_address() {
        let server = |number: u8| Server {
            address: [192, 0, 2, number].into(),
            port: Some(8080),
            preference: Some(Preference { priority: number.into(), weight: 5 }),
        };
        let expected = (vec![server(1), server(2)], Duration::from_secs(4));
        assert_eq!(read(&answer(&["a.example", "b.example", "."])).unwrap(), expected);
        assert!(read(&answer(&["a.example", "c.example"])).is_err());
    }

    proptest! {
        #[test]
        fn damaged_answers_cause_no_panic(changes: Vec<(prop::sample::Index, u8)>) {
            let mut answer = answer(&["a.example", "b.example"]);
            for (index, byte) in changes.into_iter().take(4) {
                *index.get_mut(&mut answer) = byte;
            }
            prop_assert!(!read(&answer).is_ok_and(|(servers, _)| servers.len() > 4));
        }
    }
}
