//! Converts keepalived's mail settings to an alert for the occasions on which keepalived sent mail.

use super::Director;
use crate::document::Value;
use crate::import::directive::Directive;
use crate::import::draft::Alert;
use crate::import::mail::{self, MailSettings, REALSERVERS, VIPS};

pub(super) fn read(director: &Director) -> Option<Alert> {
    let settings =
        ["notification_email", "notification_email_from", "smtp_server"].map(|name| director.global(name));
    let on = if matches!(settings, [Some(_), _, Some(_)]) { occasions(director) } else { Vec::new() };
    let ([Some(list), from, Some(server)], false) = (settings, on.is_empty()) else {
        for setting in settings.into_iter().flatten() {
            setting.excuse(
                "keepalived sent no mail: that needs recipients, `smtp_server` and, for VRRP, `smtp_alert`",
            );
        }
        return None;
    };
    let lines = list.block.iter().map(|line| (line, line.words_from(0))).chain([(list, list.words_from(1))]);
    let recipients = lines.flat_map(|(line, words)| words.iter().map(move |word| (line, word.as_str())));
    let settings = MailSettings {
        from: from.map(|from| (from, from.word(1))),
        server: Some((server.word(1), server.word(2))),
        every: None,
    };
    Some((list.at.clone(), mail::alert(recipients, settings)?.with("on", Value::texts(on))))
}

/// The value of `on`. By default, keepalived reports only realservers.
fn occasions(director: &Director) -> Vec<&'static str> {
    let [general, vrrp, checker] =
        ["smtp_alert", "smtp_alert_vrrp", "smtp_alert_checker"].map(|name| director.global(name)?.flag());
    let named = |name| director.tree.iter().filter(move |it| it.name() == name);
    let realservers =
        named("virtual_server").flat_map(|it| it.block.iter()).filter(|it| it.name() == "real_server");
    let of_services = sends(named("virtual_server"), false);
    let of_realservers = sends(realservers, checker.or(general).unwrap_or(true));
    let of_vips =
        sends(named("vrrp_instance").chain(named("vrrp_sync_group")), vrrp.or(general).unwrap_or(false));
    [(of_services || of_realservers).then_some(REALSERVERS), of_vips.then_some(VIPS)]
        .into_iter()
        .flatten()
        .flatten()
        .collect()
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
