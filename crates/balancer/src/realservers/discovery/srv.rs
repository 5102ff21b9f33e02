//! Looks up SRV records (RFC 2782). The system's resolver has no function for them.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use config::{Preference, Server, names, text};
use domain::base::iana::Rcode;
use domain::base::{Message, Name, ParsedName, Rtype};
use domain::rdata::{A, Aaaa, Srv};
use domain::resolv::StubResolver;
use domain::resolv::stub::Answer;
use domain::resolv::stub::conf::{ResolvConf, ServerConf, Transport};
use support::format::listed;
use support::threads;

use super::found::{Error, Found, MAX_SERVERS};

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Answers of more than this many bytes are requested again over TCP: some name servers omit records that do not fit into a datagram
/// without setting the TC flag. A datagram holds 1232 bytes, and a record takes at most 300.
const MAYBE_SHORTENED: usize = 900;

/// The maximum number of unresolved SRV targets that a warning names.
const MAX_NAMED: usize = 5;

/// The addresses of the targets in an SRV answer, by their names in lower case.
pub(super) type Targets = HashMap<String, Vec<IpAddr>>;

/// Looks up a name's SRV records. Returns the realservers, and for how long the DNS answer is valid.
pub(super) fn look_up(name: &str, last: &mut Targets) -> Result<(Found, Duration), Error> {
    let name: Name<Vec<u8>> = name.parse().map_err(Error::of)?;
    let mut conf = ResolvConf::new();
    let file = fs::read(RESOLV_CONF).unwrap_or_default();
    for line in text::decode(&file).lines() {
        // Parse each line of `resolv.conf` separately, since the parser stops at the first line that it does not know.
        let _ = conf.parse(&mut line.as_bytes());
    }
    conf.finalize();
    let runtime = threads::runtime().map_err(Error::of)?;
    let answer = runtime.block_on(query(&name, &conf))?;
    servers(answer.for_slice_ref(), last, |host| names::addresses(host).ok())
}

/// Asks one name server after the other, as the system's resolver does. [`StubResolver`] would take any of them, and accept a refusal.
async fn query(name: &Name<Vec<u8>>, conf: &ResolvConf) -> Result<Answer, Error> {
    let mut result = Err(Error::Failed(format!("no name server of {RESOLV_CONF} answers")));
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
        // If no later name server does better, the caller reports this answer's error code.
        result = Ok(answer);
    }
    result
}

/// Extracts the realservers and the lowest TTL from an SRV answer. `addresses_of` resolves targets whose addresses the answer lacks. If
/// that fails, a target keeps its `last` addresses, since the cause may be a DNS outage.
fn servers(
    answer: Message<&[u8]>,
    last: &mut Targets,
    addresses_of: impl Fn(&str) -> Option<Vec<IpAddr>>,
) -> Result<(Found, Duration), Error> {
    match answer.header().rcode() {
        Rcode::NOERROR if answer.header().tc() => return Err(Error::Truncated),
        Rcode::NOERROR => {}
        Rcode::NXDOMAIN => return Err(Error::NoSuchName),
        other => return Err(Error::Failed(format!("the name server answers {other}"))),
    }

    let mut additional_addresses: HashMap<ParsedName<&[u8]>, Vec<IpAddr>> = HashMap::new();
    for record in answer.additional()? {
        let record = record?;
        let v4 = record.to_record::<A>()?.map(|a| IpAddr::from(a.data().addr()));
        let v6 = record.to_record::<Aaaa>()?.map(|aaaa| IpAddr::from(aaaa.data().addr()));
        additional_addresses.entry(record.owner().deref_octets()).or_default().extend(v4.or(v6));
    }

    let mut servers = Vec::new();
    let mut lowest_ttl = Duration::MAX;
    let mut targets = Targets::new();
    let mut unresolved = BTreeSet::new();
    for record in answer.answer()?.limit_to::<Srv<ParsedName<_>>>() {
        let record = record?;
        let srv = record.data();
        lowest_ttl = lowest_ttl.min(record.ttl().into_duration());
        // The SRV target `.` means that the service is not available.
        if srv.target().is_root() {
            continue;
        }

        let target = srv.target().to_string().to_ascii_lowercase();
        let addresses = targets.entry(target).or_insert_with_key(|target| {
            let in_answer = additional_addresses.remove(srv.target()).unwrap_or_default();
            let mut addresses = if !in_answer.is_empty() {
                in_answer
            } else if let Some(resolved) = addresses_of(&format!("{target}.")) {
                resolved
            } else {
                unresolved.insert(target.clone());
                last.get(target).cloned().unwrap_or_default()
            };
            // Some name servers repeat the addresses of an SRV target for each of its records.
            addresses.sort_unstable();
            addresses.dedup();
            addresses
        });

        if servers.len() + addresses.len() > MAX_SERVERS {
            return Err(Error::TooMany);
        }
        let preference = Some(Preference { priority: srv.priority(), weight: srv.weight() });
        servers.extend(
            addresses.iter().map(|&address| Server { preference, ..Server::new(address, Some(srv.port())) }),
        );
    }
    *last = targets;
    Ok((Found { servers, warning: warning(&unresolved) }, lowest_ttl))
}

fn warning(unresolved: &BTreeSet<String>) -> Option<String> {
    if unresolved.is_empty() {
        return None;
    }
    let targets = if unresolved.len() == 1 { "target" } else { "targets" };
    let names = listed(&Vec::from_iter(unresolved), MAX_NAMED);
    Some(format!("no address is found for its {targets} {names}; correct or delete the records"))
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

    fn read(answer: &[u8]) -> Result<(Found, Duration), Error> {
        let hosts = |host: &str| (host == "b.example.").then(|| vec![[192, 0, 2, 2].into()]);
        servers(Message::from_octets(answer).map_err(Error::of)?, &mut Targets::new(), hosts)
    }

    #[test]
    fn a_target_without_an_address_is_named_and_the_others_are_used() {
        let server = |number: u8| Server {
            preference: Some(Preference { priority: number.into(), weight: 5 }),
            ..Server::new([192, 0, 2, number].into(), Some(8080))
        };
        let expected = (vec![server(1), server(2)].into(), Duration::from_secs(4));
        assert_eq!(read(&answer(&["a.example", "b.example", "."])).unwrap(), expected);
        let (found, _) = read(&answer(&["a.example", "c.example"])).unwrap();
        assert_eq!(found.servers, [server(1)]);
        assert!(found.warning.unwrap().contains("its target c.example;"));
    }

    #[test]
    fn a_target_keeps_its_addresses_until_its_record_is_deleted() {
        let mut last = Targets::new();
        let mut read = |target, addresses: Option<Vec<IpAddr>>| {
            let answer = answer(&["a.example", target]);
            let (found, _) =
                servers(Message::from_octets(&*answer).unwrap(), &mut last, |_| addresses.clone()).unwrap();
            (found.servers.len(), found.warning.is_some())
        };
        assert_eq!(read("b.example", Some(vec![[192, 0, 2, 2].into()])), (2, false));
        assert_eq!(read("B.example", None), (2, true));
        assert_eq!(read(".", None), (1, false));
        assert_eq!(read("b.example", None), (1, true));
    }

    #[test]
    fn records_times_addresses_have_a_limit() {
        let addresses = |_: &str| Some((0..1000_u32).map(|number| number.to_be_bytes().into()).collect());
        for (records, expected) in [(10, Ok(10_000)), (11, Err(Error::TooMany)), (1000, Err(Error::TooMany))]
        {
            let answer = answer(&vec!["b.example"; records]);
            let result = servers(Message::from_octets(&*answer).unwrap(), &mut Targets::new(), addresses);
            assert_eq!(result.map(|(found, _)| found.servers.len()), expected);
        }
    }

    proptest! {
        #[test]
        fn damaged_answers_cause_no_panic(changes: Vec<(prop::sample::Index, u8)>) {
            let mut answer = answer(&["a.example", "b.example"]);
            for (index, byte) in changes.into_iter().take(4) {
                *index.get_mut(&mut answer) = byte;
            }
            prop_assert!(!read(&answer).is_ok_and(|(found, _)| found.servers.len() > 4));
        }
    }
}
