//! Sends a DNS query over UDP, or over TCP if the response does not fit, and examines the response.

use std::net::IpAddr;

use domain::base::iana::Rcode;
use domain::base::wire::ParseError;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::{A, Aaaa, Ptr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Attempt, ProbeResult, Result, udp};
use crate::random::random;
use crate::{Code, Dns, Rdata};

/// The size of the UDP receive buffer: more than the 512 bytes that a response can have without EDNS.
const MAX_RESPONSE: usize = 4096;

pub(super) async fn check(attempt: &Attempt<'_>, dns: &Dns) -> Result {
    let [first, second, ..] = random().to_ne_bytes();
    let id = u16::from_ne_bytes([first, second]);
    let query = query(dns, id)
        .ok_or_else(|| ProbeResult::new(Code::L7Response, format!("cannot ask for the name {}", dns.name)))?;
    attempt
        .step(Code::L7Timeout, "no answer", async {
            let socket = udp::send(attempt, query.as_slice()).await?;
            let mut response = Vec::with_capacity(MAX_RESPONSE);
            loop {
                udp::receive(&socket, &mut response).await?;
                let is_truncated = Message::from_octets(&response).is_ok_and(|message| message.header().tc());
                match examine(dns, &query, &response) {
                    Some(Err(_)) if is_truncated => return over_tcp(attempt, dns, &query).await,
                    Some(result) => return result,
                    None => {}
                }
            }
        })
        .await
}

/// Repeats the query over TCP, where each message is prefixed with its length (RFC 1035, section 4.2.2).
async fn over_tcp(attempt: &Attempt<'_>, dns: &Dns, query: &Message<Vec<u8>>) -> Result {
    let mut connection = attempt.connect_to_send().await?;
    let response = async {
        let length = u16::try_from(query.as_slice().len()).unwrap_or(u16::MAX);
        connection.write_all(&[&length.to_be_bytes(), query.as_slice()].concat()).await?;
        let mut response = vec![0; connection.read_u16().await?.into()];
        connection.read_exact(&mut response).await.map(|_| response)
    };
    let response = response.await.map_err(|error| ProbeResult::io_error(Code::L7Response, &error))?;
    examine(dns, query, &response)
        .unwrap_or_else(|| Err(ProbeResult::new(Code::L7Response, "answer to another question")))
}

fn query(dns: &Dns, id: u16) -> Option<Message<Vec<u8>>> {
    let name: Name<Vec<u8>> = dns.name.parse().ok()?;
    let mut message = MessageBuilder::new_vec();
    message.header_mut().set_id(id);
    message.header_mut().set_rd(true);
    let mut message = message.question();
    message.push((name, Rtype::from_int(dns.record.0))).ok()?;
    Some(message.into_message())
}

/// Evaluates a DNS response. Returns `None` if its ID is not the query's: it may be a late response to an earlier check.
fn examine(dns: &Dns, query: &Message<Vec<u8>>, response: &[u8]) -> Option<Result> {
    let Ok(response) = Message::from_octets(response) else {
        return Some(Err(ProbeResult::new(Code::L7Response, "answer is shorter than a header")));
    };
    let header = response.header();
    if header.id() != query.header().id() {
        return None;
    }
    Some(if !header.qr() {
        Err(ProbeResult::new(Code::L7Response, "answer is a query"))
    } else if header.rcode() != Rcode::NOERROR {
        Err(ProbeResult::new(Code::L7Status, header.rcode().to_string()))
    } else if !response.is_answer(query) {
        Err(ProbeResult::new(Code::L7Response, "answer to another question"))
    } else {
        examine_records(dns, &response).unwrap_or_else(|error| {
            Err(ProbeResult::new(Code::L7Response, format!("malformed answer: {error}")))
        })
    })
}

/// Counts the records of the requested type in the answer section of a DNS response, and looks for the expected record.
fn examine_records(dns: &Dns, response: &Message<&[u8]>) -> Result<Result, ParseError> {
    let (type_number, type_name) = dns.record;
    let mut count = 0;
    let mut has_expected = false;
    for record in response.answer()? {
        let record = record?;
        if record.rtype() == Rtype::from_int(type_number) {
            count += 1;
        }
        has_expected |= match dns.expect.as_ref() {
            Some(Rdata::Name(name)) => record.to_record::<Ptr<_>>()?.is_some_and(|record| {
                record.data().ptrdname().to_string().eq_ignore_ascii_case(name.trim_end_matches('.'))
            }),
            Some(&Rdata::Address(IpAddr::V4(address))) => {
                record.to_record::<A>()?.is_some_and(|record| record.data().addr() == address)
            }
            Some(&Rdata::Address(IpAddr::V6(address))) => {
                record.to_record::<Aaaa>()?.is_some_and(|record| record.data().addr() == address)
            }
            None => false,
        };
    }

    Ok(match &dns.expect {
        Some(expected) if !has_expected => {
            Err(ProbeResult::new(Code::L7Status, format!("answer has no {expected}")))
        }
        _ => Ok(ProbeResult::new(Code::L7Ok, format!("{count} {type_name} records"))),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn example() -> (Dns, Message<Vec<u8>>) {
        let dns = Dns {
            name: "www.example".to_owned(),
            record: (1, "A"),
            expect: Some(Rdata::Address([192, 0, 2, 1].into())),
        };
        let query = query(&dns, 7).unwrap();
        (dns, query)
    }

    proptest! {
        #[test]
        fn responses_never_cause_a_panic(response: Vec<u8>) {
            let (dns, query) = example();
            prop_assert!(!matches!(examine(&dns, &query, &response), Some(Ok(_))));
        }

        /// After a valid header and question.
        #[test]
        fn records_never_cause_a_panic(counts: [u8; 6], records: Vec<u8>) {
            let (dns, query) = example();
            let mut response = query.as_slice().to_owned();
            response[2] |= 0x80;
            response[6..12].copy_from_slice(&counts);
            response.extend(records);
            prop_assert!(!matches!(examine(&dns, &query, &response), None | Some(Ok(_))));
        }
    }
}
