//! Writes a configuration as `lvsd.toml`, with all defaults. Each service has its own list of realservers.

mod monitor;

use std::time::Duration;

use config::{
    Action, After, Alert, Cluster, Config, Dependency, Fallback, Host, Interface, Name, Program, Realserver,
    Role, RoutedVip, Snat, StatusPage, Traffic, Vip, VipHook, VipProgram, VipRoute, VipRule, VirtualService,
    Webhook, WebhookFormat, port_text,
};
use healthcheck::{MinServing, OnFailure};
use ipvs::{Family, Forward, ServiceId};
use itertools::Itertools;

use crate::document::ipvs_keys::{forwarding, scheduling, timeouts};
use crate::document::{Keys, Section, Value};
use monitor::{credentials, monitor, monitors};

#[must_use]
pub fn print(config: &Config) -> String {
    let is_cluster = config.cluster.is_some();
    let mut tables = Vec::new();
    if let Some(settings) = &config.cluster {
        tables.push(Section::of("[cluster]", cluster(settings)));
    }
    for settings in &config.vips {
        tables.push(Section::of("[[vip]]", vip(settings, is_cluster)));
    }
    for settings in &config.routed_vips {
        tables.push(Section::of("[[vip]]", routed_vip(settings)));
    }
    for settings in &config.services {
        tables.push(Section {
            header: "[[service]]",
            comments: backups(settings),
            keys: service(settings, config),
        });
    }
    for settings in &config.alerts {
        tables.push(Section::of("[[alert]]", alert(settings)));
    }

    let downtime = Keys::default().with_some("log", config.downtime_log.as_deref());
    tables.push(Section::of("[downtime]", downtime));
    tables.push(Section::of("[host]", host(&config.host)));
    if is_cluster {
        tables.push(Section::of("[sync]", Keys::default().with("enabled", config.syncs_connections())));
    }
    if let Some(settings) = &config.status {
        tables.push(Section::of("[status]", status(settings)));
    }
    tables.iter().filter(|table| !table.keys.is_empty()).join("\n")
}

/// Comments that list the backup realservers of a service. Their priorities come from SRV records, and `lvsd.toml` has no key for them.
fn backups(service: &VirtualService) -> Vec<String> {
    const TITLE: &str =
        "These realservers are backups. In a copy of this output, they would serve like the others.";
    let backups = service.realservers.iter().filter(|realserver| realserver.priority > 0);
    let levels = backups.map(|realserver| (realserver.priority, realserver.name.as_str())).into_group_map();
    let title = (!levels.is_empty()).then(|| TITLE.to_owned());
    let line =
        |(priority, names): (u16, Vec<&str>)| format!("SRV priority +{priority}: {}", names.join(", "));
    title.into_iter().chain(levels.into_iter().sorted().map(line)).collect()
}

// The keys of `[cluster]`. The destructuring patterns in this module name all fields, so that a new field causes a compile error.

fn cluster(cluster: &Cluster) -> Keys {
    let Cluster {
        name,
        nodes,
        has_ids,
        port,
        keys,
        keepalive,
        warntime,
        deadtime,
        initdead,
        policy,
        tie_break,
        ping,
        monitors: director_monitors,
        start_with_stored_version,
    } = cluster;

    let nodes = nodes.iter().map(|node| {
        named(&node.name)
            .with("links", Value::texts(&node.links))
            .with("role", Role::name(node.role))
            .with_some("id", has_ids.then(|| node.id.get()))
            .with_some("key", node.key_text())
    });
    let ping = ping.as_ref().map(|config::Ping { hosts, dampen, is_dampen_set, multiplier }| {
        Keys::default()
            .with("hosts", Value::texts(hosts))
            // A written `dampen` would also delay the move after a lost network.
            .with_some("dampen", is_dampen_set.then_some(*dampen))
            .with("multiplier", *multiplier)
    });
    let tie_break = tie_break.map(|tie_break| match tie_break {
        config::TieBreak::Ping => Value::from("ping"),
        config::TieBreak::Gateway(gateway) => Keys::default().with("gateway", gateway.to_string()).into(),
    });
    named(name)
        .with("nodes", nodes.collect::<Value>())
        .with("port", *port)
        .with("keys", keys.as_path())
        .with("keepalive", *keepalive)
        .with("warntime", *warntime)
        .with("deadtime", *deadtime)
        .with("initdead", *initdead)
        .with("no_quorum_policy", policy.name())
        .with_some("tie_break", tie_break)
        .with_some("ping", ping)
        .with_some("monitor", (!director_monitors.is_empty()).then(|| monitors(director_monitors)))
        .with_some("start_with_stored_version", start_with_stored_version.then_some(true))
}

fn named(name: &Name) -> Keys {
    Keys::default().with("name", name.as_str())
}

fn list(values: impl IntoIterator<Item = impl Into<Value>>) -> Option<Value> {
    let mut values = values.into_iter().peekable();
    values.peek().is_some().then(|| values.collect())
}

fn vip(vip: &Vip, is_cluster: bool) -> Keys {
    let Vip {
        name,
        addresses,
        declared_interface,
        interface,
        prefer,
        stickiness,
        migration_threshold,
        failure_timeout,
        preempt_delay,
        monitors: vip_monitors,
        with,
        snat,
        on_acquire,
        retry,
        verify,
        on_release,
        on_fault,
        on_stop,
        routes,
        rules,
        arp_probe,
        redundancy_timeout,
        new_keys: _,
    } = vip;

    // The kernel's name is that of this machine, whereas the result is for all nodes.
    let declared = |name: &Interface| if name == interface { declared_interface } else { name }.to_string();
    // `to` takes a single address. A rule with an address of each family comes from omitting `to`, so omit it here too.
    let snat = snat.iter().map(|Snat { traffic, to }| {
        let address = if let [only] = &to[..] { Some(only.to_string()) } else { None };
        self::traffic(traffic).with_some("out", traffic.out.as_ref().map(declared)).with_some("to", address)
    });
    let keys = named(name)
        .with("addresses", Value::texts(addresses))
        .with("interface", declared_interface.as_str())
        .with_some("snat", list(snat))
        .with_some("routes", list(routes.iter().map(|entry| route(entry, declared(&entry.interface)))))
        .with_some("rules", list(rules.iter().map(rule)))
        .with_some("redundancy_timeout", *redundancy_timeout)
        // Earlier releases can read the result unless the file uses this key.
        .with_some("arp_probe", (!arp_probe).then_some(false));
    let vip_monitors = vip_monitors.iter().map(|entry| {
        let keys = monitor(&entry.monitor).with("required", entry.required);
        keys.with_some("stateless", entry.stateless.then_some(true))
            .with_some("owner_only", entry.owner_only.then_some(true))
    });
    if !is_cluster {
        return keys.with_some("monitor", list(vip_monitors));
    }

    let on_acquire = on_acquire.iter().map(|program| hook(program).with_some("retry", retry.then_some(true)));
    let prefer: Keys = prefer.iter().map(|(node, score)| (node.as_str(), *score)).collect();
    let keys = match with {
        Some(leader) => keys.with("with", leader.as_str()),
        None => {
            keys.with("prefer", prefer).with("stickiness", *stickiness).with("preempt_delay", *preempt_delay)
        }
    };
    keys.with_some("monitor", list(vip_monitors))
        .with("migration_threshold", *migration_threshold)
        .with("failure_timeout", *failure_timeout)
        .with_some("on_acquire", Value::one_or_many(on_acquire))
        .with_some(
            "verify",
            verify.as_ref().map(|verify| hook(&verify.program).with("interval", verify.interval)),
        )
        .with_some("on_release", Value::one_or_many(on_release.iter().map(hook)))
        .with_some("on_fault", optional_hook(on_fault))
        .with_some("on_stop", optional_hook(on_stop))
}

fn hook(VipProgram { program, sandbox, timeout }: &VipProgram) -> Keys {
    self::program(program).with_some("sandbox", (!sandbox).then_some(false)).with("timeout", *timeout)
}

fn optional_hook(value: &VipHook) -> Option<Value> {
    match value {
        VipHook::AsRelease => None,
        VipHook::Run(programs) => {
            Value::one_or_many(programs.iter().map(hook)).or_else(|| Some("none".into()))
        }
    }
}

fn route(
    VipRoute { via, to, interface: _, source, metric, table, onlink }: &VipRoute,
    interface: String,
) -> Keys {
    Keys::default()
        .with("to", to.to_string())
        .with_some("via", via.map(|via| via.to_string()))
        .with("interface", interface)
        .with_some("source", source.map(|source| source.to_string()))
        .with("metric", *metric)
        .with("table", *table)
        .with("onlink", *onlink)
}

fn rule(VipRule { priority, from, to, fwmark, table }: &VipRule) -> Keys {
    Keys::default()
        .with("from", from.to_string())
        .with("to", to.to_string())
        .with_some("fwmark", *fwmark)
        .with("table", *table)
        .with("priority", *priority)
}

fn routed_vip(RoutedVip { name, addresses, withdraw_delay, redundancy_timeout }: &RoutedVip) -> Keys {
    named(name)
        .with("routed", true)
        .with("addresses", Value::texts(addresses))
        .with("withdraw_delay", *withdraw_delay)
        .with_some("redundancy_timeout", *redundancy_timeout)
}

fn port(range: &std::ops::RangeInclusive<u16>) -> Value {
    if range.start() == range.end() { Value::from(*range.start()) } else { port_text(range).into() }
}

fn one_or_many<T>(items: &[T], value: impl Fn(&T) -> Value) -> Value {
    match items {
        [one] => value(one),
        many => many.iter().map(value).collect(),
    }
}

fn traffic(Traffic { out, source, destination, protocol, ports }: &Traffic) -> Keys {
    Keys::default()
        .with_some("out", out.as_ref().map(Interface::as_str))
        .with_some("source", source.map(|network| network.to_string()))
        .with_some("destination", destination.map(|network| network.to_string()))
        .with_some("protocol", protocol.map(config::IpProtocol::name))
        .with_some("port", list(ports.iter().map(port)))
}

fn program(Program { path, arguments, user }: &Program) -> Keys {
    Keys::default()
        .with("run", path.as_path())
        .with("args", Value::texts(arguments))
        .with_some("user", user.as_ref().map(|user| user.name.as_str()))
}

fn service(service: &VirtualService, config: &Config) -> Keys {
    let VirtualService {
        name,
        first_ids: ids,
        ports,
        ftp,
        ids: _,
        marks: _,
        definition,
        realservers,
        drain_timeout,
        monitors: service_monitors,
        policy,
        fallback,
        depends,
        source_nat,
        source_addresses,
        group: _,
        is_discovered: _,
        one_packet_obstacle: _,
    } = service;

    let mut keys = named(name);
    keys.extend(&address(ids, ports, config));
    if !ids.is_empty() {
        scheduling(&mut keys, definition);
        keys.set("flags", Value::texts(definition.flag_names()));
        if definition.one_packet
            && service.servers().any(|(_, destination)| destination.forward == Forward::Masquerade)
        {
            keys.set("one_packet", "always");
        }
        keys.set("source_nat", *source_nat);
        if *ftp {
            keys.set("ftp", true);
        }
        keys = keys.with_some("source_addresses", list(source_addresses.iter().map(ToString::to_string)));
    }

    let expiry = |time: Option<Duration>| time.map_or_else(|| "never".into(), Value::from);
    let min_serving = match policy.min_serving {
        MinServing::Count(count) => Value::from(count),
        MinServing::Percent(percent) => format!("{percent}%").into(),
    };
    let depends = depends.iter().map(|dependency| match dependency {
        Dependency::Service(name) => name.to_string(),
        Dependency::Ping(address) => format!("ping {address}"),
    });
    keys.with("drain_timeout", *drain_timeout)
        .with("monitor", monitors(service_monitors))
        .with("on_failure", if policy.on_failure == OnFailure::Quiesce { "quiesce" } else { "remove" })
        .with("expire_after", expiry(policy.expiry.removed))
        .with("expire_quiesced_after", expiry(policy.expiry.quiesced))
        .with("min_serving", min_serving)
        .with_some("slow_start", policy.slow_start)
        .with_some("fallback", fallback.map(|server| self::fallback(server, service)))
        .with_some("depends", list(depends))
        .with("realservers", realservers.iter().map(|server| realserver(server, service)).collect::<Value>())
}

fn address(ids: &[ServiceId], ports: &config::Ports, config: &Config) -> Keys {
    let keys = Keys::default();
    match ids {
        [] => keys.with("address", "none"),
        [ServiceId::Mark { mark, family }, ..] => keys
            .with("fwmark", mark.get())
            .with("family", if *family == Family::V6 { "ipv6" } else { "ipv4" }),
        [ServiceId::Address { endpoint, .. }, others @ ..] => {
            let address = endpoint.address();
            let owned =
                config.vips.iter().filter(|vip| vip.addresses.iter().any(|net| net.addr() == address));
            let routed = config.routed_vips.iter().filter(|vip| vip.addresses.contains(&address));
            let mut vips = owned.map(|vip| &vip.name).chain(routed.map(|vip| &vip.name));
            let keys = match vips.next() {
                Some(vip) if !others.is_empty() => keys.with("vip", vip.as_str()),
                _ => keys.with("address", address.to_string()),
            };
            keys.with("port", one_or_many(&ports.ranges, port))
                .with("protocol", one_or_many(&ports.protocols, |protocol| protocol.name().into()))
        }
    }
}

fn realserver(realserver: &Realserver, service: &VirtualService) -> Keys {
    let Realserver { name, endpoint, destination, monitors: own_monitors, priority: _ } = realserver;
    // A default name can contain colons, which `name` does not accept. To reproduce such a name, write `port` only if the name includes it.
    let valid_name = Name::new(name.as_str());
    let address = endpoint.address().to_string();
    let has_port = if valid_name.is_some() { endpoint.port() != 0 } else { name.as_str() != address };
    let mut keys = Keys::default()
        .with_some("name", valid_name.map(|name| name.to_string()))
        .with("address", address)
        .with_some("port", (has_port && !service.keeps_ports()).then_some(endpoint.port()))
        .with("weight", destination.weight.get());
    if !service.ids.is_empty() {
        forwarding(&mut keys, destination.forward);
        keys.set("upper_threshold", destination.thresholds.upper());
        keys.set("lower_threshold", destination.thresholds.lower());
    }
    keys.with_some("monitor", own_monitors.as_deref().map(monitors))
}

fn fallback(Fallback { endpoint, destination }: Fallback, service: &VirtualService) -> Keys {
    let mut keys = Keys::default()
        .with("address", endpoint.address().to_string())
        .with_some("port", Some(endpoint.port()).filter(|port| *port != 0 && !service.keeps_ports()));
    let is_local =
        endpoint.address().is_loopback() && matches!(destination.forward, Forward::Route | Forward::Local);
    if !is_local {
        forwarding(&mut keys, destination.forward);
    }
    keys
}

fn webhook(Webhook { url, format, headers }: &Webhook) -> Keys {
    let mut keys = Keys::default().with("webhook", url).with("format", format.name());
    if let WebhookFormat::PagerDuty { routing_key } = format {
        keys.set("routing_key", routing_key);
    }
    let headers: Keys = headers.iter().map(|(name, value)| (name, value)).collect();
    keys.with_some("headers", (!headers.is_empty()).then_some(headers))
}

fn alert(alert: &Alert) -> Keys {
    let Alert {
        on,
        action,
        services,
        after,
        every,
        compare,
        limit,
        period,
        up_after,
        always_up,
        append_every,
    } = alert;
    let mut keys = Keys::default().with("on", on.iter().map(|occasion| occasion.name()).collect::<Value>());
    keys.extend(&match action {
        Action::Program(run) => program(run).with("append_every", *append_every),
        Action::Webhook(it) => webhook(it),
        Action::Mail(config::Mail { to, from, server, password }) => Keys::default()
            .with("mail", Value::texts(to))
            .with_some("from", from.as_ref().map(ToString::to_string))
            .with("smtp", server)
            .with_some("password_file", password.as_ref().and_then(config::Secret::file)),
    });
    let after = match *after {
        After::Failures(count) => Value::from(count),
        After::Time(time) => time.into(),
        After::FailuresWithin(count, time) => {
            Keys::default().with("count", count).with("within", time).into()
        }
    };
    keys.with_some("services", services.as_ref().map(Value::texts))
        .with("after", after)
        .with_some("every", *every)
        .with("compare", <&str>::from(compare))
        .with_some("limit", limit.map(std::num::NonZeroU32::get))
        .with("period", period.to_string())
        .with("up_after", *up_after)
        .with("always_up", *always_up)
}

/// The keys of `[host]`. Unset keys are omitted, because their defaults depend on the services and on the kernel.
fn host(
    Host {
        ip_forward,
        send_redirects,
        masquerade,
        conntrack,
        notrack,
        keep_source,
        conn_reuse_mode,
        expire_nodest_conn,
        prepare_realserver,
        timeouts: times,
        tcx,
    }: &Host,
) -> Keys {
    let mut keys = Keys::default()
        .with_some("ip_forward", *ip_forward)
        .with_some("send_redirects", *send_redirects)
        .with_some("masquerade", list(masquerade.iter().map(traffic)))
        .with_some("conntrack", *conntrack)
        .with_some("notrack", *notrack)
        .with_some("keep_source", *keep_source)
        .with_some("conn_reuse_mode", *conn_reuse_mode)
        .with_some("expire_nodest_conn", *expire_nodest_conn)
        .with_some("prepare_realserver", *prepare_realserver)
        .with_some("tcx", *tcx);
    timeouts(&mut keys, *times);
    keys
}

fn status(StatusPage { listen, names, certificate, credentials: access, token_file }: &StatusPage) -> Keys {
    let keys = Keys::default()
        .with("listen", listen.to_string())
        .with_some("names", list(names.iter().cloned()))
        .with_some("certificate", certificate.as_ref().map(|files| files.certificate.as_path()))
        .with_some("key", certificate.as_ref().map(|files| files.key.as_path()));
    credentials(keys, access.as_ref()).with_some("token_file", token_file.as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interface_of_this_machine_does_not_replace_auto() {
        let file = "[[vip]]\nname = 'web'\naddresses = ['192.0.2.80/24']\ninterface = 'auto'\n\
                    routes = [{ to = '10.0.0.0/8' }]\nsnat = [{ out = 'auto' }]";
        let mut config = Config::parse("lvsd.toml".as_ref(), file.as_bytes()).unwrap();
        let declared = print(&config);

        let resolved = Interface::new("ens192").unwrap();
        let vip = &mut config.vips[0];
        vip.interface = resolved.clone();
        vip.routes[0].interface = resolved.clone();
        vip.snat[0].traffic.out = Some(resolved);
        assert_eq!(print(&config), declared);
    }
}
