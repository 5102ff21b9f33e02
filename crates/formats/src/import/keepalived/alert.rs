//! Converts keepalived's mail settings to an alert for the occasions on which keepalived sent mail.

use super::Director;
use crate::document::Value;
use crate::import::directive::Directive;
use crate::import::draft::Alert;
use crate::import::mail::{self, MailSettings, REALSERVERS, VIPS};

pub(super) fn read(director: &Director) -> Option<Alert> {
    let list = director.global("notification_email");
    let from = director.global("notification_email_from");
    let server = director.global("smtp_server");
    let on = if list.is_some() && server.is_some() { occasions(director) } else { Vec::new() };
    if on.is_empty() {
        for setting in [list, from, server].into_iter().flatten() {
            setting.excuse(
                "keepalived sent no mail: that needs recipients, `smtp_server` and, for VRRP, `smtp_alert`",
            );
        }
        return None;
    }

    let list = list?;
    let lines = list.block.iter().map(|line| (line, line.words_from(0))).chain([(list, list.words_from(1))]);
    let recipients = lines.flat_map(|(line, words)| words.iter().map(move |word| (line, word.as_str())));
    let settings = MailSettings {
        from: from.map(|from| (from, from.word(1))),
        server: server.map(|server| (server.word(1), server.word(2))),
        every: None,
    };
    let keys = mail::alert(recipients, settings)?.with("on", Value::texts(on));
    Some((list.at.clone(), keys))
}

/// The value of `on`. By default, keepalived reports only realservers.
fn occasions(director: &Director) -> Vec<&'static str> {
    let [general, vrrp, checker] =
        ["smtp_alert", "smtp_alert_vrrp", "smtp_alert_checker"].map(|name| director.global(name)?.flag());
    let named = |name| director.tree.iter().filter(move |directive| directive.name() == name);
    let realservers = named("virtual_server")
        .flat_map(|directive| directive.block.iter())
        .filter(|directive| directive.name() == "real_server");
    let reports_services = sends(named("virtual_server"), false);
    let reports_realservers = sends(realservers, checker.or(general).unwrap_or(true));
    let reports_vips =
        sends(named("vrrp_instance").chain(named("vrrp_sync_group")), vrrp.or(general).unwrap_or(false));

    let mut occasions = Vec::new();
    if reports_services || reports_realservers {
        occasions.extend(REALSERVERS);
    }
    if reports_vips {
        occasions.extend(VIPS);
    }
    occasions
}

/// Whether any of these blocks sends mail. If so, those that turn it off get a note.
fn sends<'a>(owners: impl Iterator<Item = &'a Directive>, default: bool) -> bool {
    let lines: Vec<_> = owners
        .map(|owner| owner.block.find("smtp_alert"))
        .map(|line| (line, line.and_then(Directive::flag).unwrap_or(default)))
        .collect();
    let is_any_on = lines.iter().any(|(_, is_on)| *is_on);
    for line in lines.iter().filter(|(_, is_on)| is_any_on && !is_on).filter_map(|(line, _)| *line) {
        line.leave_out(
            "mail is sent for this one as for the others; `on` and `services` of the [[alert]] limit it",
        );
    }
    is_any_on
}
