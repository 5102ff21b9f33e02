//! Finds out whether this machine may join, and whether it can do its part.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket};

use anyhow::{Context as _, anyhow, bail, ensure};
use lvsd::cluster::peers::KeyHash;
use lvsd::config::text::{operand, shell_word};
use lvsd::config::{Cluster, Config, DEFAULT_PORT, Discovered, MAX_BYTES, Node, Role, edit, read_limited};
use lvsd::kernel::address::Addresses;
use lvsd::kernel::missing_interface;
use lvsd::membership::joining::{Joiner, Welcome};
use lvsd::realservers::discovery;

use crate::cli::client::block_on;
use crate::cli::member::state::StateDirectory;
use crate::cli::member::{Machine, files};
use crate::cli::{check, plan};

/// What remains on this machine of an earlier membership in a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Past {
    /// Nothing that is still valid: the machine is new, or a former member.
    Nothing,
    /// The state of a member of this cluster, with votes that it must not forget.
    LostFile,
    /// Files of the retired member whose name this machine takes. Its daemon may still run.
    Retired,
    /// All files of a member of this cluster.
    Joined,
}

/// Refuses a machine whose configuration or state may still be in use.
pub(super) fn past(machine: &Machine, joiner: &Joiner, welcome: &Welcome) -> anyhow::Result<Past> {
    let file = machine.file.display();
    let text = match read_limited(&machine.file, MAX_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return past_without_file(machine, welcome),
        text => text.with_context(|| format!("cannot read {file}"))?,
    };
    let nodes = edit::nodes(&text).unwrap_or_default();
    let mut removals = machine.states().filter_map(StateDirectory::removal);
    let was_removed = removals.any(|removal| nodes.iter().any(|node| removal.is_of(node)));
    if was_removed {
        return Ok(Past::Nothing);
    }

    let me = nodes.iter().find(|node| node.key == Some(joiner.identity.key()));
    let lists_token_issuer = nodes
        .iter()
        .any(|node| node.role == Role::Director && node.key.map(KeyHash::of) == Some(joiner.token.director));
    // A file from before the first change of members has no keys.
    let is_of_cluster = lists_token_issuer || nodes.iter().any(|node| node.links == welcome.links);
    let is_own_file = is_of_cluster && nodes.iter().any(|node| node.name.as_str() == machine.name);
    if is_own_file && is_successor(machine, welcome) {
        return Ok(Past::Retired);
    }
    match me {
        Some(me) if welcome.member == Some(me.id) => {
            same_member(machine, me)?;
            Ok(Past::Joined)
        }
        // A director of its own cluster says that this member was removed.
        Some(_) if lists_token_issuer => Ok(Past::Nothing),
        // The machine is reinstalled, or is a copy without the node key. The director refuses a name that is in use.
        None if lists_token_issuer && welcome.member.is_none() => Ok(Past::Nothing),
        // The join of a successor or of a copy has ended before it could replace the file.
        None if is_of_cluster && welcome.member.is_some() && !machine.state.has_cluster() => {
            Ok(Past::Nothing)
        }
        _ => bail!(
            "{file} exists, and a join would replace it; if this machine no longer needs it, run `lvsd release`, move the file away, and \
             repeat this command"
        ),
    }
}

/// Whether this machine has the name of a retired member, and the node key of no other member.
fn is_successor(machine: &Machine, welcome: &Welcome) -> bool {
    let Some(vacancy) = &welcome.vacancy else { return false };
    vacancy.name == machine.name && welcome.member.is_none_or(|member| member == vacancy.id)
}

/// Refuses another name or role than those of the `member` whose node key this machine has.
fn same_member(machine: &Machine, member: &Node) -> anyhow::Result<()> {
    let name = &member.name;
    ensure!(
        name.as_str() == machine.name && member.role == machine.role,
        "this machine has the node key of the {} {name}. If it is a copy of {name}, stop lvsd here, run `rm {}`, and repeat this command, \
         which clears the rest of the copied state. Only to change the name or role of {name} itself, run `lvsd cluster remove {}` on a \
         director first",
        member.role.name(),
        shell_word(&machine.state.key_file().to_string_lossy()),
        operand(name)
    );
    Ok(())
}

fn past_without_file(machine: &Machine, welcome: &Welcome) -> anyhow::Result<Past> {
    if welcome.member.is_some() && is_successor(machine, welcome) {
        return Ok(Past::Retired);
    }
    let member_states = machine.states().filter(|state| state.has_cluster() && state.removal().is_none());
    // The directory of the other role comes last. A member's state in it always prevents the join.
    let Some(state) = member_states.last() else { return Ok(Past::Nothing) };
    ensure!(
        welcome.member.is_some() && state.path == machine.state.path,
        "{} has the state of a member of a cluster; if this machine has left that cluster, run `lvsd release`, move the \
         directory's files away, and repeat this command",
        state.path.display()
    );
    Ok(Past::LostFile)
}

/// Refuses a repeated join with other links, which would change nothing. Returns the links in the file.
pub(super) fn same_links(machine: &Machine, given: &[IpAddr]) -> anyhow::Result<Vec<IpAddr>> {
    let nodes = edit::nodes(&read_limited(&machine.file, MAX_BYTES)?).unwrap_or_default();
    let own = nodes.into_iter().find(|node| node.name.as_str() == machine.name);
    let links = own.map_or_default(|node| node.links);
    ensure!(
        given.is_empty() || links == given,
        "{0} is a member with other links; to change them, run `lvsd cluster replace {1}` on another director first. With several \
         links, `lvsd cluster change-address OLD=NEW` needs no join",
        machine.name,
        operand(&machine.name)
    );
    Ok(links)
}

/// Returns this machine's address on each link: those that were `given`, or else the source of its route to the `director`.
pub(super) fn links(given: &[IpAddr], director: &[IpAddr]) -> anyhow::Result<Vec<IpAddr>> {
    let listed = director.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let help = format!(
        "give --link with an address of this machine for each link of the director, in this order: {listed}"
    );
    let source = |to: &IpAddr| {
        source_address(*to).map_err(|error| {
            anyhow!(
                "this machine has no route to the director's link {to}: {error}; connect it to that network"
            )
        })
    };
    let links = if given.is_empty() {
        director.iter().map(source).collect::<Result<_, _>>()?
    } else {
        given.to_vec()
    };

    let families_match = links.iter().map(IpAddr::is_ipv4).eq(director.iter().map(IpAddr::is_ipv4));
    ensure!(families_match, "the links do not match those of the cluster; {help}");
    for link in &links {
        let uses = links.iter().filter(|other| *other == link).count();
        ensure!(uses == 1, "two links would have the address {link}; {help}");
    }
    Ok(links)
}

/// The source address that the kernel selects for `destination`. Sends no packet.
fn source_address(destination: IpAddr) -> io::Result<IpAddr> {
    let unspecified: IpAddr = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((unspecified, 0))?;
    socket.connect((destination, DEFAULT_PORT))?;
    Ok(socket.local_addr()?.ip())
}

/// Fails if the daemon could not start with `config`, or could not own its VIPs.
pub(super) fn fitness(
    machine: &Machine,
    config: Config,
    cluster: &Cluster,
    links: &[IpAddr],
) -> anyhow::Result<()> {
    let kernel = Addresses::open()?.read()?;
    let port = cluster.port;
    for &link in links {
        ensure!(
            kernel.addresses.iter().any(|address| address.net.addr() == link),
            "{link} is not an address of this machine; name another one with --link"
        );
        UdpSocket::bind((link, port))
            .and_then(|_| TcpListener::bind((link, port)))
            .with_context(|| format!("the cluster needs port {port} of {link}"))?;
    }
    files::test(&files::target(&machine.file), config.text.expose().len())?;
    // The keys arrive only with the join, so their file is tested with a single byte.
    files::test(&cluster.keys, 1)?;
    if machine.role == Role::Witness {
        return Ok(());
    }

    let lookups = discovery::look_up_missing(&mut Discovered::new(), &config.discovered);
    let errors = check::examine(&config, &lookups).errors;
    let missing = config.vips.iter().filter_map(|vip| missing_interface(vip, &kernel.links));
    let problems: Vec<_> = missing.chain(errors.iter().map(ToString::to_string)).collect();
    ensure!(problems.is_empty(), problems.join("\n"));
    // The plan fails without IPVS or nftables if the file needs them, and refuses the services of other programs.
    let try_checks = false;
    block_on(plan::without_daemon(config, Role::Director, try_checks))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_link_of_the_director_needs_an_address_of_its_family() {
        let [a, b, c, six] =
            ["192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::1"].map(|it| it.parse().unwrap());
        assert_eq!(links(&[a], &[b]).unwrap(), [a]);
        for given in [&[a][..], &[a, a], &[a, six]] {
            assert!(links(given, &[b, c]).unwrap_err().to_string().ends_with("192.0.2.2, 192.0.2.3"));
        }
    }
}
