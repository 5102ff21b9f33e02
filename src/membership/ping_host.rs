//! The test of the ping host of `lvsd cluster join --tie-break`, which both directors run before the cluster changes.

use std::net::IpAddr;

use anyhow::ensure;
use healthcheck::measure::answers_ping;

use crate::kernel::address::Addresses;

/// Fails unless `host` is another machine, and answers. `machine` names this machine in errors.
pub async fn check(host: IpAddr, machine: &str) -> anyhow::Result<()> {
    const REMEDY: &str = "give --tie-break a third host that both directors reach, such as their router";
    // A director would reach its own address in each partition, and take the ping host along when it dies.
    let is_own = tokio::task::spawn_blocking(move || is_own_address(host)).await??;
    ensure!(!is_own, "{host} is an address of {machine}; {REMEDY}");
    let answers = answers_ping(host, 0).await;
    ensure!(answers, "{host} answers no ping from {machine}; {REMEDY}");
    Ok(())
}

fn is_own_address(host: IpAddr) -> anyhow::Result<bool> {
    let kernel = Addresses::open()?.read()?;
    Ok(host.is_loopback() || kernel.own_addresses().contains(&host))
}
