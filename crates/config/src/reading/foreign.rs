//! Translates the words of HAProxy, keepalived and ldirectord for error messages. The file accepts none of these words.
//!
//! The lists have lower case, and `_` in place of `-`. The first entry that fits a table wins.

use std::borrow::Cow;

use crate::report::Fault;

/// Keys of lvsd, each with the names that other programs have for it.
const KEYS: &[(&str, &str)] = &[
    ("scheduler", "lb_algo lvs_sched balance algorithm"),
    ("forward", "lb_kind lvs_method"),
    ("persistent", "persistence_timeout stick stick_table sticky"),
    ("netmask", "persistence_granularity"),
    ("engine", "persistence_engine"),
    ("one_packet", "ops"),
    ("listen", "bind"),
    ("source", "bind bindto"),
    ("address", "virtual virtual_server bind listen frontend addr connect_ip"),
    ("port", "connect_port checkport"),
    ("realservers", "real server servers backends"),
    ("pool", "backend default_backend use_backend"),
    ("fallback", "sorry_server backup"),
    ("on_failure", "quiescent inhibit_on_failure on_marked_down"),
    ("upper_threshold", "maxconn uthreshold"),
    ("lower_threshold", "lthreshold"),
    ("monitor", "check healthcheck health_check httpchk http_check tcp_check http_get ssl_get misc_check"),
    ("monitor", "dns_check smtp_check track_script track_process track_interface"),
    ("interval", "inter delay_loop checkinterval"),
    ("fast_interval", "fastinter delay_before_retry"),
    ("down_interval", "downinter"),
    ("timeout", "connect_timeout misc_timeout checktimeout"),
    ("path", "url uri"),
    ("status", "status_code"),
    ("host", "virtualhost"),
    ("contains", "string"),
    ("matches", "regex rstring receive"),
    ("command", "misc_path script"),
    ("addresses", "virtual_ipaddress"),
    ("prefer", "priority"),
    ("stickiness", "nopreempt"),
    ("routes", "virtual_routes"),
    ("rules", "virtual_rules"),
    ("with", "vrrp_sync_group"),
    ("on_acquire", "notify notify_master"),
    ("on_release", "notify_backup"),
    ("on_fault", "notify_fault"),
    ("on_stop", "notify_stop"),
    ("keepalive", "advert_int"),
    ("initdead", "vrrp_startup_delay"),
    ("keys", "authentication auth_pass"),
    ("nodes", "unicast_peer peers"),
    ("links", "unicast_peer unicast_src_ip"),
    ("mail", "notification_email email_alert"),
    ("from", "notification_email_from"),
    ("smtp", "smtp_server mailers"),
];

const MONITOR_SETTINGS: &str = "interval timeout path status rise fall inter fastinter downinter delay_loop connect_timeout \
                                checktype checkinterval checktimeout request receive";

/// Remedies for the words that belong in another table, or have no equivalent.
struct Remedies {
    /// A key that only the table in question accepts.
    table_with: &'static str,
    by_words: &'static [(&'static str, &'static str)],
}

const REMEDIES: [Remedies; 5] = [
    Remedies {
        table_with: "fall",
        by_words: &[
            (
                "retry retries nb_get_retry",
                "use `fall`, and add 1 to the number, because it also counts the first failure",
            ),
            ("request", "use `path` for HTTP, and `send` for TCP and UDP"),
        ],
    },
    Remedies {
        table_with: "cluster",
        by_words: &[
            (
                "monitor vrrp_script",
                "write [service.monitor] below its [[service]], or [vip.monitor] below its [[vip]]",
            ),
            ("realservers real_server server servers", "write [[service.realservers]] below its [[service]]"),
            ("nodes peers", "write [[cluster.nodes]]"),
            ("ping", "write [cluster.ping]"),
            ("frontend frontends listen virtual virtual_server", "lvsd has [[service]] for this"),
            ("backend backends", "lvsd has [[pool]] for this, or `realservers` in a [[service]]"),
            (
                "vrrp vrrp_instance virtual_ipaddress",
                "lvsd has [[vip]] for the addresses, and [cluster] for the nodes",
            ),
            ("vrrp_sync_group", "lvsd has `with` in a [[vip]] for this"),
            (
                "global global_defs",
                "lvsd has [host] for the kernel, [cluster] for failover, and [[alert]] for mail",
            ),
            ("defaults", "write the settings in each [[service]]"),
            ("stats", "lvsd has [status] for this"),
            ("mailers notification_email", "lvsd has [[alert]] for this"),
        ],
    },
    Remedies {
        table_with: "scheduler",
        by_words: &[
            ("mode", "lvsd has `protocol` for TCP or UDP, and `forward` for NAT, direct routing or a tunnel"),
            ("maxconn", "lvsd has `upper_threshold` of each realserver for this"),
            ("cookie", "lvsd reads no cookies; `persistent` keeps a client's address with one realserver"),
            (
                "acl http_request http_response redirect forwardfor ssl crt",
                "lvsd forwards packets, and reads neither HTTP nor TLS; configure this on the realservers",
            ),
            (
                "quorum",
                "lvsd has no quorum of realservers; `min_serving` limits how many of them checks can remove",
            ),
        ],
    },
    Remedies {
        table_with: "upper_threshold",
        by_words: &[
            ("backup", "lvsd has `fallback` of the [[service]] for this"),
            ("slowstart", "lvsd has `slow_start` of the [[service]] for this"),
            ("inhibit_on_failure", "lvsd has `on_failure` of the [[service]] for this"),
            ("disabled", "write weight = 0, or run `lvsd realserver disable`"),
        ],
    },
    Remedies {
        table_with: "prefer",
        by_words: &[
            ("state", "remove it; the cluster chooses the owner, and `prefer` ranks the directors"),
            ("virtual_router_id", "remove it; `name` identifies a VIP"),
            ("advert_int", "lvsd has `keepalive` in [cluster] for this"),
            ("authentication auth_pass", "lvsd has `keys` in [cluster] for this"),
            ("unicast_peer unicast_src_ip", "lvsd has `links` of the `nodes` in [cluster] for this"),
        ],
    },
];

/// Values of lvsd, each with the names that other programs have for it.
const VALUES: &[(&str, &str)] = &[
    // HAProxy's algorithms respect weights, which `rr` and `lc` ignore.
    ("wrr", "roundrobin round_robin static_rr"),
    ("wlc", "leastconn least_conn least_connections"),
    ("sh", "source ip_hash"),
    ("mh", "consistent maglev"),
    ("nat", "masq masquerade"),
    ("dr", "gate direct dsr route"),
    ("tun", "ipip tunnel"),
    ("http", "http_get httpchk http_check"),
    ("https", "ssl_get"),
    ("tls", "ssl ssl_hello_chk"),
    ("tcp", "tcp_check connect http https"),
    ("udp", "udp_check"),
    ("ping", "ping_check icmp"),
    ("dns", "dns_check"),
    ("smtp", "smtp_check smtpchk"),
    ("exec", "misc_check script external external_check"),
    ("agent", "agent_check"),
    ("mysql", "mysql_check"),
    ("postgresql", "pgsql pgsql_check postgres"),
    ("redis", "redis_check"),
    ("director", "master backup"),
    ("primary", "master"),
    ("replica", "slave"),
];

pub(crate) struct Translation {
    pub(crate) help: Cow<'static, str>,
    /// The key of the same table that the word stands for.
    pub(crate) meant: Option<&'static str>,
}

/// Translates an unknown key of a table that accepts `keys`.
pub(crate) fn key(word: &str, keys: &[&str]) -> Option<Translation> {
    let word = normalised(word);
    if let Some(remedies) = REMEDIES.iter().find(|remedies| keys.contains(&remedies.table_with))
        && let Some(&(_, help)) = remedies.by_words.iter().find(|(words, _)| has_word(words, &word))
    {
        return Some(Translation { help: help.into(), meant: None });
    }
    if keys.contains(&"monitor") && has_word(MONITOR_SETTINGS, &word) {
        let help =
            "it belongs to a monitor, such as monitor = { type = \"http\", path = \"/\", interval = \"5s\" }";
        return Some(Translation { help: help.into(), meant: Some("monitor") });
    }
    let meant = look_up(KEYS, &word, keys)?;
    let help =
        format!("lvsd has `{meant}` for this; `lvsd import` converts files of keepalived and ldirectord");
    Some(Translation { help: help.into(), meant: Some(meant) })
}

/// Returns the one of `values` that an unknown value stands for.
pub(crate) fn value<'v>(word: &str, values: &[&'v str]) -> Option<&'v str> {
    // keepalived writes `DR` and `TCP`.
    if let Some(value) = values.iter().find(|value| value.eq_ignore_ascii_case(word)) {
        return Some(value);
    }
    look_up(VALUES, &normalised(word), values)
}

/// Recognises a line that begins a section in the file of another program.
pub(super) fn section(line: &str) -> Option<Fault> {
    if line.contains('=') {
        return None;
    }
    match line.split_whitespace().next()? {
        "global_defs" | "vrrp_instance" | "vrrp_script" | "virtual_server" | "real_server" => {
            Some(Fault::new(
                "this line has the syntax of keepalived",
                "`lvsd import keepalived FILE` converts such a file",
            ))
        }
        "global" | "defaults" | "frontend" | "backend" => Some(Fault::new(
            "this line has the syntax of HAProxy",
            "write a [[service]] for each frontend, with the servers of its backend in `realservers`",
        )),
        _ => None,
    }
}

fn look_up(names: &[(&'static str, &str)], word: &str, accepted: &[&str]) -> Option<&'static str> {
    let (name, _) = names.iter().find(|(name, words)| accepted.contains(name) && has_word(words, word))?;
    Some(name)
}

fn has_word(words: &str, word: &str) -> bool {
    words.split(' ').any(|listed| listed == word)
}

fn normalised(word: &str) -> String {
    word.to_ascii_lowercase().replace('-', "_")
}
