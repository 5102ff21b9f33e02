//! Tests with real packets and a real kernel. They run in the guest, each in its own process: `./scripts/test NAME`.
//!
//! The guest uses the programs of this machine: iproute2, ipvsadm, nftables, nginx and tcpdump.

mod alert;
mod campaign;
mod cli;
mod cluster;
mod compatibility;
mod director;
mod doctor;
mod forwarding;
mod realservers;
mod reconcile;
mod self_test;
mod status;
