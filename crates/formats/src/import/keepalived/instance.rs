//! The settings of a `vrrp_instance` that keepalived derives from several lines (`vrrp_complete_instance`).
//!
//! These functions mark no line as read.

use std::net::IpAddr;

use super::Director;
use super::values::is_true;
use crate::import::directive::Directive;

/// The priority of an instance without `priority`, unless it has `state MASTER`.
pub(super) const DEFAULT_PRIORITY: u8 = 100;
/// The priority of VRRP's address owner.
pub(super) const OWNER_PRIORITY: u8 = 255;

pub(super) const IN_STRICT_MODE: &str = "keepalived ignores this in strict mode";
const AS_MASTER: &str = "keepalived ignores this with `state MASTER`";

/// The line `state MASTER`, which a later `state BACKUP` does not undo.
pub(super) fn master_line(instance: &Directive) -> Option<&Directive> {
    instance.block.iter().find(|line| line.name() == "state" && line.peek(1) == "MASTER")
}

pub(super) fn priority(instance: &Directive) -> u8 {
    let written = instance.block.peek("priority").and_then(|line| line.peek(1).parse().ok());
    written.unwrap_or_else(|| if master_line(instance).is_some() { OWNER_PRIORITY } else { DEFAULT_PRIORITY })
}

pub(super) fn is_strict(instance: &Directive, director: &Director) -> bool {
    let own = instance.block.peek("strict_mode").map(is_true);
    own.unwrap_or_else(|| director.peek_global("vrrp_strict").is_some())
}

/// Whether the instance is for IPv6. Its first line with an address decides.
pub(super) fn is_ipv6(instance: &Directive) -> bool {
    let of_address = |word: &str| Some(word.split('/').next()?.parse::<IpAddr>().ok()?.is_ipv6());
    let of_line = |line: &Directive| match line.name() {
        "native_ipv6" => Some(true),
        "unicast_src_ip" | "mcast_src_ip" | "mcast_dst_ip" => of_address(line.peek(1)),
        "unicast_peer" | "virtual_ipaddress" => line.block.iter().find_map(|entry| of_address(entry.name())),
        _ => None,
    };
    instance.block.iter().find_map(of_line).unwrap_or_default()
}

pub(super) fn is_version_3(instance: &Directive, director: &Director) -> bool {
    let is_3 = |line: &Directive| line.peek(1) == "3";
    let own = instance.block.peek("version").map(is_3);
    own.unwrap_or_else(|| is_ipv6(instance) || director.peek_global("vrrp_version").is_some_and(is_3))
}

/// Whether the first state is MASTER. Strict mode and AH allow that only to the address owner.
pub(super) fn starts_as_master(instance: &Directive, director: &Director) -> bool {
    let is_owner = priority(instance) == OWNER_PRIORITY;
    if is_strict(instance, director) || instance.block.peek("state").is_none() {
        return is_owner;
    }
    let method = instance.block.peek("authentication").and_then(|list| list.block.peek("auth_type"));
    let has_ah = method.is_some_and(|line| line.peek(1) == "AH") && !is_version_3(instance, director);
    master_line(instance).is_some() && (is_owner || !has_ah)
}

/// Why `nopreempt` has no effect in this instance.
pub(super) fn obstacle_to_nopreempt(instance: &Directive, director: &Director) -> Option<&'static str> {
    let last = instance.block.iter().rfind(|line| ["nopreempt", "preempt"].contains(&line.name()));
    if last.is_some_and(|line| line.name() == "preempt") {
        Some("A later `preempt` undoes this")
    } else if priority(instance) == OWNER_PRIORITY {
        Some("keepalived ignores this with the priority 255")
    } else {
        starts_as_master(instance, director).then_some(AS_MASTER)
    }
}

/// Why `preempt_delay` has no effect in this instance.
pub(super) fn obstacle_to_delay(instance: &Directive, director: &Director) -> Option<&'static str> {
    let has_nopreempt =
        instance.block.peek("nopreempt").is_some() && obstacle_to_nopreempt(instance, director).is_none();
    if is_strict(instance, director) {
        Some(IN_STRICT_MODE)
    } else if has_nopreempt {
        Some("keepalived ignores this with `nopreempt`")
    } else {
        starts_as_master(instance, director).then_some(AS_MASTER)
    }
}
