//! What the packet tests are made of: networks of namespaces, directors, servers, clients and faults.

pub(crate) mod arp_watcher;
pub(crate) mod background;
pub(crate) mod client;
pub(crate) mod clock;
pub(crate) mod constant_rate;
pub(crate) mod director;
pub(crate) mod disk;
pub(crate) mod flood;
pub(crate) mod guarantee;
pub(crate) mod held;
pub(crate) mod load;
pub(crate) mod mail_server;
pub(crate) mod name_server;
pub(crate) mod network;
pub(crate) mod nginx;
pub(crate) mod probe_client;
pub(crate) mod realserver;
pub(crate) mod remote_host;
pub(crate) mod responder;
pub(crate) mod self_test;
pub(crate) mod standalone_director;
pub(crate) mod tcpdump;
pub(crate) mod three_directors;
pub(crate) mod topology;
pub(crate) mod unprivileged;
pub(crate) mod wait;
