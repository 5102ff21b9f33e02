//! `lvsd realserver setup`: prints what a realserver needs, or changes this machine accordingly.
//!
//! `servers` selects realservers from the configuration and derives their `Needs`: the kernel modules, tunnel devices, sysctls, VIPs and
//! default route that the forwarding method requires. The needs are then met in one of three ways, none of which involves the daemon:
//!
//! - `commands` renders a shell script, whose effect lasts until the next boot.
//! - `permanent` renders a script that writes the configuration files of a network manager.
//! - `apply` runs the commands and records the changes for `--undo`, after `machine` has checked that this host is not a director.

mod apply;
mod commands;
mod machine;
mod needs;
mod permanent;
mod servers;
#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;
use lvsd::config::{Config, Purpose};
use lvsd::reconcile::state::Store;
use nix::unistd::Uid;

use crate::cli::{DEFAULT_CONFIG, load, names};
use apply::Record;
use machine::Machine;
use permanent::Manager;
use servers::Servers;

#[derive(Args)]
pub(in crate::cli) struct Options {
    /// The name of the service, or SERVICE/REALSERVER.
    service: String,
    /// The names or addresses that one machine has in the service; by default all, or those of this machine with --apply.
    #[arg(value_name = "REALSERVER")]
    realservers: Vec<String>,
    /// The configuration file.
    #[arg(short, long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
    config: PathBuf,
    /// For a service with a firewall mark: an address that clients connect to. Can be repeated.
    #[arg(long = "vip", value_name = "ADDRESS", value_parser = unicast)]
    vips: Vec<IpAddr>,
    /// For NAT: the address of the director in the realserver's network, one for each family.
    #[arg(long = "gateway", value_name = "ADDRESS", value_parser = unicast)]
    gateways: Vec<IpAddr>,
    /// Print the files with which this network manager prepares the realserver at each boot.
    #[arg(long, value_name = "MANAGER")]
    permanent: Option<Manager>,
    /// Make the changes on this machine. They last until it reboots.
    #[arg(long)]
    apply: bool,
    /// Restore what --apply has changed on this machine, unless another service needs it.
    #[arg(long, conflicts_with_all = ["apply", "permanent"])]
    undo: bool,
}

impl Options {
    /// Splits the names that are written as `SERVICE/REALSERVER`.
    pub(super) fn with_plain_names(mut self) -> anyhow::Result<Self> {
        if let Some((service, _)) = self.service.split_once('/') {
            self.realservers.push(self.service.clone());
            self.service = service.to_owned();
        }
        for name in &mut self.realservers {
            *name = names::realserver(Some(self.service.clone()), name.clone())?.realserver;
        }
        Ok(self)
    }
}

pub(super) fn setup(options: &Options) -> anyhow::Result<ExitCode> {
    if !options.apply && !options.undo {
        let config = load(&Purpose::Description, &options.config)?;
        let script = script(&config, options)?;
        io::stdout().write_all(script.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }

    ensure!(
        options.permanent.is_none(),
        "--apply writes no files; run it without --permanent, and then pipe the output of --permanent to sh"
    );
    ensure!(Uid::effective().is_root(), "--apply and --undo change this machine; run them as root");

    let service = &options.service;
    let directory = Store::default_directory();
    if options.undo {
        // The file, or the service in it, may be gone by now.
        if !options.realservers.is_empty()
            && let Ok(config) = load(&Purpose::Description, &options.config)
            && let Ok(servers) = Servers::new(&config, options)
        {
            servers.refuse_other_machine(&Machine::read(&directory)?)?;
        }
        Record::open(&directory)?.undo(service)?;
    } else {
        let config = load(&Purpose::Description, &options.config)?;
        let machine = Machine::read(&directory)?;
        let servers = Servers::new(&config, options)?;
        let needs = servers.needs(&servers.on_machine(&machine)?)?;
        machine.check_is_no_director(&config, &needs)?;
        Record::open(&directory)?.apply(service, needs)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn script(config: &Config, options: &Options) -> anyhow::Result<String> {
    let servers = Servers::new(config, options)?;
    let needs = servers.needs(&servers.named_or_alike()?)?;
    let service = &options.service;
    if needs.is_empty() {
        return Ok(format!(
            "# The realservers of service {service} need nothing, because it has source_nat.\n"
        ));
    }
    Ok(match options.permanent {
        Some(manager) => permanent::script(service, &needs, manager),
        None => commands::script(service, &needs),
    })
}

fn unicast(text: &str) -> Result<IpAddr, &'static str> {
    let address = text.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    address
        .filter(|address| !(address.is_unspecified() || address.is_loopback() || address.is_multicast()))
        .ok_or("write the address of a host without a prefix length, such as 192.0.2.10")
}
