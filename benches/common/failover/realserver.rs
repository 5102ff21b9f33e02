//! An HTTP realserver with direct routing, and the service for it on the directors.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use harness::network::Node;

use super::daemon::Services;

pub const VIP: &str = "192.168.71.205";
pub const REALSERVER: &str = "192.168.71.220";

pub const SERVICES: Services = Services { toml: service, write_table, prepare_director };

/// Returns the service in lvsd's file. Source hashing makes all directors choose the same realserver for a client.
fn service() -> String {
    format!(
        "\n[[service]]\nname = \"http\"\nvip = \"web\"\nport = 80\nscheduler = \"sh\"\nforward = \"dr\"\n\
         monitor = \"none\"\nrealservers = [\"{REALSERVER}\"]\n"
    )
}

/// Creates the same service on a director whose daemon does not manage IPVS.
fn write_table(director: &Node) {
    let service = format!("{VIP}:80");
    director.run(["ipvsadm", "-A", "-t", &service, "-s", "sh"]);
    director.run(["ipvsadm", "-a", "-t", &service, "-r", REALSERVER, "-g"]);
}

/// Lets a director accept connections that another one has established.
fn prepare_director(director: &Node) {
    director.set_sysctl("ipv4/vs/sloppy_tcp", "1");
}

/// A web server that answers at the VIP without answering ARP requests for it. Dropping it ends the server.
pub struct WebServer(Arc<AtomicBool>);

impl WebServer {
    pub fn start(realserver: &Node) -> Self {
        realserver.set_sysctl("ipv4/conf/all/arp_ignore", "1");
        realserver.set_sysctl("ipv4/conf/all/arp_announce", "2");
        realserver.add_address("lo", &format!("{VIP}/32"));
        let listener = realserver.enter(|| TcpListener::bind(format!("{VIP}:80"))).expect("a listener");
        let stopped = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&stopped);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if flag.load(Ordering::Relaxed) {
                    break;
                }
                // The client counts failed requests.
                thread::spawn(move || answer(stream));
            }
        });
        Self(stopped)
    }
}

impl Drop for WebServer {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn answer(mut stream: TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let _ = stream.read(&mut [0; 512])?;
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nConnection: close\r\n\r\nOK\n")
}
