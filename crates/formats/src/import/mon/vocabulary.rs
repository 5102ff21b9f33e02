//! The directives of mon 1.3.

use crate::import::unread::Vocabulary;

pub(super) const VOCABULARY: Vocabulary = Vocabulary {
    converted: "watch, service, period, dtlogging, monitor, interval, failure_interval, description, depend, alertdepend, exclude_hosts, \
                alert, upalert, startupalert, alertevery, alertafter, upalertafter, numalerts, no_comp_alerts",
    idle: &[],
    unsupported: &[
        ("hostgroup", "no `watch` has this group, so nothing checks its hosts"),
        (
            "traptimeout, trapduration, trapport, trapbind",
            "lvsd receives no traps; a monitor with type = \"agent\" asks the host instead",
        ),
        ("exclude_period", "checks always run; `period` of an [[alert]] limits the alerts"),
        (
            "redistribute, monremote",
            "results are not sent elsewhere; use an [[alert]], or the metrics of [status]",
        ),
        (
            "dep_behavior, dep_memory, monitordepend, hostdepend",
            "checks always run; `depends` suppresses the alerts while another service is down",
        ),
        (
            "ackalert, disablealert, unack_summary",
            "failures cannot be acknowledged; `lvsd realserver disable` ends the alerts about a host",
        ),
        (
            "alertexitrange, alerts_dont_count",
            "each failure causes an alert, and each alert counts for `limit`",
        ),
        ("alias, view", "`lvsd status` shows all services by their own names"),
        (
            "serverport, serverbind, clientallow, cltimeout, authfile, authtype, userfile, pamservice",
            "lvsd does not serve the clients of mon; use `lvsd status`, or the page of [status]",
        ),
        ("statedir", "monitors get /var/lib/lvsd/mon as MON_STATEDIR: copy their files there"),
        ("maxprocs", "lvsd runs 32 programs at a time"),
        ("startupalerts_on_reset", "alerts about the start are sent only for new services"),
    ],
    harmless: &[(
        "histlength, historicfile, historictime, monerrfile, syslog_facility",
        "lvsd writes to the journal; see also `lvsd events`",
    )],
    needless: &[
        (
            "randstart, randskew, allow_empty_group, dep_recur_limit, dep_behavior a, dep_behavior = a, pidfile",
            "lvsd does this by itself",
        ),
        ("basedir, cfbasedir, mondir, alertdir, logdir, dtlogfile", "Nothing in this file uses these paths"),
    ],
};
