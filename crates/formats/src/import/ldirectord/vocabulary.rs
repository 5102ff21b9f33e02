//! The directives of ldirectord 4.12.

use crate::import::unread::Vocabulary;

pub(super) const VOCABULARY: Vocabulary = Vocabulary {
    converted: "virtual, virtual6, fallback, fallback6, protocol, scheduler, schedflags, persistent, netmask, ops, quiescent, servicename, \
                comment, checktype, checkcommand, checkport, checkinterval, checktimeout, negotiatetimeout, checkcount, failurecount, \
                service, request, receive, httpmethod, virtualhost, emailalert, emailalertfrom, emailalertfreq, smtp",
    idle: &[
        (
            "",
            "checkinterval, checktimeout, negotiatetimeout, checkcount, failurecount, fallback, fallback6, quiescent, emailalert, \
             emailalertfrom, emailalertfreq, smtp",
        ),
        (
            "virtual, virtual6",
            "checkinterval, checktimeout, negotiatetimeout, checkcount, failurecount, checkcommand, checkport, request, receive, \
             httpmethod, virtualhost, netmask, ops, emailalertfreq, smtp",
        ),
    ],
    unsupported: &[
        ("real, real6", "it belongs to no `virtual`: indent it below one"),
        (
            "login, passwd, database, secret",
            "this check does not log in; a monitor with type = \"exec\" can, and HTTP has `user`",
        ),
        ("autoreload", "lvsd reads its file again only after `lvsd reload`"),
        ("callback", "copy lvsd.toml to the other directors, then run `lvsd reload` there"),
        ("cleanstop", "lvsd keeps its services when it stops; `lvsd release` removes them"),
        ("fallbackcommand", "use an [[alert]], which runs a program when realservers fail"),
        ("emailalertstatus", "mail is sent after each change; `on` of the [[alert]] selects the occasions"),
        ("maintenancedir", "files do not take realservers out of service; use `lvsd realserver drain`"),
        ("monitorfile", "lvsd writes to the journal; see also `lvsd events`"),
        ("execute", "lvsd has one file for all services: import this one as well"),
        ("timeout, connecttimeout", "ldirectord refuses it, too: use checktimeout or negotiatetimeout"),
    ],
    harmless: &[("logfile", "lvsd writes to the journal; see also `lvsd events`")],
    needless: &[
        ("fork, supervised, readdquiescent, autoreload=no, cleanstop=no", "lvsd does this by itself"),
        ("load", "ldirectord does not use it either"),
    ],
};
