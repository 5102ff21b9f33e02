//! Converts keepalived's `HTTP_GET` and `SSL_GET` checkers to monitors.

use std::net::IpAddr;

use crate::document::Value;
use crate::import::directive::Directive;
use crate::import::keepalived::values::ignored;
use crate::import::monitor::{Monitor, expecting, request};

/// keepalived's `regex_options`, each with the equivalent inline flag of a regular expression.
const OPTIONS: [(&str, &str); 5] =
    [("caseless", "i"), ("dotall", "s"), ("extended", "x"), ("multiline", "m"), ("ungreedy", "U")];

/// The monitors for all URLs. `host` is the `virtualhost` of the checker or of its servers.
pub(super) fn monitors(checker: &Directive, host: Option<&str>) -> Vec<Monitor> {
    let is_encrypted = checker.name() == "SSL_GET";
    let version = checker.block.value("http_protocol").map(|version| version.trim_end_matches(['C', 'c']));
    let has_sni = is_encrypted && checker.block.flag("enable_sni").unwrap_or_default();

    let mut monitors = Vec::new();
    for url in checker.block.all("url") {
        let written_path = url.block.value("path").unwrap_or_default();
        // If the path is an absolute URL, servers use its host instead of the `Host` header (RFC 9112, section 3.2.2).
        let after_scheme =
            ["http://", "https://"].iter().find_map(|scheme| written_path.strip_prefix(scheme));
        let (authority, path) = after_scheme.map(|rest| rest.split_once('/').unwrap_or((rest, ""))).unzip();
        let url_host = url.block.value("virtualhost");
        let host = authority.or(url_host).or(host);
        let explicit_sni = if is_encrypted { checker.block.value("sni_name") } else { None };
        let implied_sni = if has_sni { host.and_then(|host| host.split(':').next()) } else { None };
        let sni = explicit_sni
            .or(implied_sni)
            .filter(|name| name.parse::<IpAddr>().is_err() && !name.starts_with('['));
        let version = version.unwrap_or("1.0");
        let plain = request(is_encrypted, path.unwrap_or(written_path))
            .with_some("host", host)
            .with_some("sni", sni)
            .with("status", statuses(url))
            .with_some("version", (version != "1.1").then_some(version));

        let digest = url.block.value("digest");
        // A monitor can check either a digest or a pattern, so a `url` with both becomes two monitors.
        let mut bodies: Vec<_> =
            digest.map(|digest| plain.clone().with("digest", digest)).into_iter().collect();
        bodies.extend(regex(url, &plain));
        monitors.extend(if bodies.is_empty() { vec![plain] } else { bodies });
    }
    if monitors.is_empty() {
        checker.leave_out(
            "it has no `url`, so keepalived ignores it as well; write a `monitor` if you want a check",
        );
    }
    monitors
}

fn regex(url: &Directive, plain: &Monitor) -> Option<Monitor> {
    let regex = url.block.find("regex")?;
    if url.block.find("regex_no_match").is_some() {
        regex.leave_out(
            "with `regex_no_match`, any text passes now: write `matches` with a text that must be there",
        );
        return None;
    }

    let pattern = regex.word(1);
    let is_header = pattern.split_once(':').is_some_and(|(name, _)| {
        name.chars().all(|character| character.is_ascii_alphabetic() || character == '-')
    });
    if is_header || pattern.starts_with('^') || pattern.contains("HTTP") {
        regex.note("keepalived began its search in the head, and lvsd searches only the body: for the head, use type = \"tcp\" with `send`");
    }

    let mut flags = String::new();
    if let Some(directive) = url.block.find("regex_options") {
        for option in directive.words_from(1) {
            match OPTIONS.iter().find(|(name, _)| name == option) {
                Some((_, flag)) if !flags.contains(flag) => flags.push_str(flag),
                Some(_) => {}
                None => {
                    directive.note(format!("{option:?} is left out: check whether `matches` finds the same"))
                }
            }
        }
    }
    Some(expecting(plain.clone(), regex, pattern, &flags))
}

/// The accepted HTTP statuses, combined from all `status_code` lines. The default is 200 to 299.
fn statuses(url: &Directive) -> Value {
    let status = |text: &str| text.parse::<u16>().ok().filter(|status| (100..=599).contains(status));
    let range = |word: &String| match word.split_once('-') {
        None => status(word).map(Value::from),
        Some((first, last)) => (status(first)? <= status(last)?).then(|| word.as_str().into()),
    };
    let mut ranges = Vec::new();
    for line in url.block.all("status_code") {
        for word in line.words_from(1) {
            match range(word) {
                Some(range) => ranges.push(range),
                None => line.note(format!(
                    "{word:?} is left out: {}",
                    ignored("it is no status or range of statuses")
                )),
            }
        }
    }
    match ranges.as_slice() {
        [] => "200-299".into(),
        [only] => only.clone(),
        _ => Value::List(ranges),
    }
}
