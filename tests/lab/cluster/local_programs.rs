//! Nobody waits for a program on the former owner of a VIP.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use harness::three_directors::{NAMES, ThreeDirectors, VIP, VIPS, with_witness};
use harness::wait::until;
use nix::sys::signal::Signal;

use super::sync::VIP6;

struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    fn open(cluster: &ThreeDirectors, listener: &TcpListener, address: &str) -> Self {
        let port = listener.local_addr().unwrap().port();
        let client = cluster.client.enter(|| TcpStream::connect((address, port))).unwrap();
        let (server, _) = listener.accept().unwrap();
        for end in [&client, &server] {
            end.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        }
        Self { client, server }
    }

    fn assert_works(&mut self) {
        self.server.write_all(b"x").unwrap();
        self.client.read_exact(&mut [0]).unwrap();
    }

    fn assert_ends(mut self) {
        assert_eq!(self.server.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionAborted);
        assert_eq!(self.client.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}

#[test]
fn a_move_and_a_stop_end_the_connections_at_the_vip_and_a_restart_does_not() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let vips = VIPS.replace("/24\"", &format!("/24\", \"{VIP6}/64\""));
    cluster.start_with(&(with_witness().replace("\"1s\"", "\"3s\"") + &vips));
    cluster.until_settled();
    for owner in [0, 1] {
        let node = &cluster.nodes[owner];
        let [ipv4, both] =
            ["0.0.0.0:80", "[::]:81"].map(|address| node.enter(|| TcpListener::bind(address)).unwrap());
        let mut at_vip = [(&ipv4, VIP), (&both, VIP), (&both, VIP6)]
            .map(|(listener, vip)| Connection::open(&cluster, listener, vip));
        let mut at_machine = Connection::open(&cluster, &ipv4, &format!("192.168.71.{}", 21 + owner));
        if owner == 0 {
            cluster.stop(0, Signal::SIGKILL);
            cluster.start_again(0);
            cluster.until_settled();
            at_vip.iter_mut().for_each(Connection::assert_works);
            until("the directors are connected again", || cluster.status(0).problems.is_empty());
            cluster.run(0, ["vip", "move", "web", NAMES[1]]);
        } else {
            cluster.stop(1, Signal::SIGTERM);
        }
        at_vip.into_iter().for_each(Connection::assert_ends);
        at_machine.assert_works();
    }
}
