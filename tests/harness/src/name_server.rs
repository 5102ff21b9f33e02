//! A name server that has the same SRV records for each name, and no other records.

use std::net::Ipv4Addr;

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::{A, Srv};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::network::Node;
use crate::runtime;

/// Priority, weight, port and the address of the target. A target with 0.0.0.0 has no address.
type Record = (u16, u16, u16, Ipv4Addr);

/// Answers until it is dropped.
pub struct NameServer {
    records: watch::Sender<Vec<Record>>,
    _task: JoinSet<()>,
}

impl NameServer {
    pub fn start(node: &Node, address: &str, records: Vec<Record>) -> Self {
        let socket = node.enter(|| std::net::UdpSocket::bind(address)).unwrap();
        socket.set_nonblocking(true).unwrap();
        let (records, current) = watch::channel(records);
        let _runtime = runtime().enter();
        let (socket, mut task) = (UdpSocket::from_std(socket).unwrap(), JoinSet::new());
        task.spawn(async move {
            let mut query = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut query).await {
                let answer = answer(&query[..length], &current.borrow());
                drop(socket.send_to(&answer, client).await);
            }
        });
        Self { records, _task: task }
    }

    pub fn set(&self, records: Vec<Record>) {
        self.records.send_replace(records);
    }
}

fn answer(query: &[u8], records: &[Record]) -> Vec<u8> {
    let query = Message::from_octets(query).unwrap();
    let name = query.sole_question().unwrap().into_qname();
    let target = |address: Ipv4Addr| {
        format!("rs{}.example.com", address.octets()[3]).parse::<Name<Vec<u8>>>().unwrap()
    };
    let mut answer = MessageBuilder::new_vec().start_answer(&query, Rcode::NOERROR).unwrap();
    if query.sole_question().unwrap().qtype() != Rtype::SRV {
        answer.header_mut().set_rcode(Rcode::NXDOMAIN);
        return answer.finish();
    }
    for &(priority, weight, port, address) in records {
        answer.push((&name, 1, Srv::new(priority, weight, port, target(address)))).unwrap();
    }
    let mut answer = answer.additional();
    for &(.., address) in records.iter().filter(|(.., address)| !address.is_unspecified()) {
        answer.push((target(address), 1, A::new(address))).unwrap();
    }
    answer.finish()
}
