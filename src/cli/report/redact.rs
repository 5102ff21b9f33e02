//! Redacts possible secrets from a bug report. A configuration value is kept only if its key is on an allowlist.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use healthcheck::REDACTED;
use regex::{Captures, Regex};
use serde_json::Value;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// [`REDACTED`] in double quotes, which replaces secret TOML values and quoted words in messages.
const QUOTED_REDACTED: &str = "\"REDACTED\"";

/// The keys of `lvsd.toml` whose values contain no secrets. A value is kept only if every key on its path is listed, so the value of a
/// misspelt or new key is redacted.
const HARMLESS: &str = "\
    address addresses after alert always_up append_every append_host ca certificate checksum cluster compare count dampen deadtime \
    depends destination down_interval downtime drain_timeout enabled engine every expect failure_timeout fall \
    fallback family fast_interval flags format forward fwmark gateway hello host hosts id initdead interface interval ip_forward \
    keepalive limit links listen log lower_threshold masquerade max_body method migration_threshold \
    min_serving monitor multiplier name names netmask no_quorum_policy nodes on on_acquire on_failure on_release one_packet out period \
    persistent ping pool port preempt_delay prefer protocol realservers record redirects required rise role routed scheduler \
    send_redirects service services slow_start snat sni source source_nat status stickiness sync tie_break \
    conntrack ftp keep_source login_only min_replicas notrack source_addresses synced_only verify_name \
    conn_reuse_mode expire_after expire_nodest_conn expire_quiesced_after prepare_realserver tcp_fin_timeout tcp_timeout udp_timeout \
    on_fault on_stop sandbox stateless \
    arp_probe from metric onlink owner_only priority redundancy_timeout retry routes rules start_with_stored_version table tcx via \
    timeout tls to tunnel type unit up_after upper_threshold verify version vip warntime weight with withdraw_delay within";

/// Tables whose keys are names chosen by the user, and so cannot be listed in `HARMLESS`.
const WITH_NAMES: [&str; 1] = ["prefer"];

/// The minimum length of a secret that is also redacted from other texts. Shorter values would match everywhere.
const MIN_SEARCHED: usize = 8;

/// The values that were removed from the configuration. They are removed from other texts, too.
#[derive(Debug, Default)]
pub(super) struct Secrets(BTreeSet<String>);

/// Redacts possible secrets in a configuration file, and empties its comments, which may contain former settings. Returns `None` for
/// invalid TOML, in which values cannot be identified.
pub(super) fn config(text: &str) -> Option<(String, Secrets)> {
    let file = DeTable::parse(text).ok()?;
    let mut scalars = Vec::new();
    collect_table(file.get_ref(), KeyPath::Harmless, &mut scalars);
    scalars.sort_by_key(|value| value.span.start);

    let mut redacted = String::with_capacity(text.len());
    let mut secrets = BTreeSet::new();
    let mut end = 0;
    for Scalar { span, secret } in scalars {
        redacted.push_str(&without_comments(text.get(end..span.start)?));
        end = span.end;
        match secret {
            None => redacted.push_str(text.get(span)?),
            Some(secret) => {
                redacted.push_str(QUOTED_REDACTED);
                if secret.len() >= MIN_SEARCHED {
                    secrets.insert(secret);
                }
            }
        }
    }
    redacted.push_str(&without_comments(text.get(end..)?));
    Some((redacted, Secrets(secrets)))
}

/// Empties the comments in a text between two values.
fn without_comments(text: &str) -> String {
    static COMMENT: LazyLock<Regex> = LazyLock::new(|| regex("#.*"));
    COMMENT.replace_all(text, "#").into_owned()
}

/// A scalar TOML value found while redacting the configuration.
struct Scalar {
    span: Range<usize>,
    /// The text of the TOML value, if it may be a secret and must be redacted.
    secret: Option<String>,
}

/// What the keys that lead to a TOML value say about it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyPath {
    Harmless,
    /// The path is harmless, and ends at one of [`WITH_NAMES`].
    HarmlessWithNames,
    MaybeSecret,
}

impl KeyPath {
    fn join(self, key: &str) -> Self {
        let is_harmless = match self {
            Self::Harmless => HARMLESS.split_whitespace().any(|harmless| harmless == key),
            Self::HarmlessWithNames => true,
            Self::MaybeSecret => false,
        };
        if !is_harmless {
            Self::MaybeSecret
        } else if WITH_NAMES.contains(&key) {
            Self::HarmlessWithNames
        } else {
            Self::Harmless
        }
    }
}

fn collect_table(table: &DeTable<'_>, path: KeyPath, scalars: &mut Vec<Scalar>) {
    for (key, value) in table {
        collect_value(value, path.join(key.get_ref()), scalars);
    }
}

fn collect_value(value: &Spanned<DeValue<'_>>, path: KeyPath, scalars: &mut Vec<Scalar>) {
    match value.get_ref() {
        DeValue::Table(table) => collect_table(table, path, scalars),
        DeValue::Array(list) => {
            for element in list {
                collect_value(element, path, scalars);
            }
        }
        scalar => {
            let text = scalar.as_str().unwrap_or_default();
            // An invalid value may be a URL with a password.
            let is_secret = path == KeyPath::MaybeSecret || text.contains('@') || text.contains("://");
            let secret = if is_secret { Some(text.to_owned()) } else { None };
            scalars.push(Scalar { span: value.span(), secret });
        }
    }
}

impl Secrets {
    /// Removes secrets from the output of a command: those of the configuration, URLs, variables of units, and what messages about an
    /// invalid configuration quote.
    pub(super) fn redact(&self, text: &str) -> String {
        // Decode JSON first, or escape sequences could hide a secret.
        match serde_json::from_str(text) {
            Ok(value @ (Value::Object(_) | Value::Array(_))) => format!("{:#}\n", self.redact_json(value)),
            _ => self.redact_text(text),
        }
    }

    fn redact_json(&self, value: Value) -> Value {
        match value {
            Value::String(text) => Value::String(self.redact_text(&text)),
            Value::Array(list) => list.into_iter().map(|value| self.redact_json(value)).collect(),
            Value::Object(map) => {
                map.into_iter().map(|(key, value)| (key, self.redact_json(value))).collect()
            }
            other => other,
        }
    }

    fn redact_text(&self, text: &str) -> String {
        static URL: LazyLock<Regex> = LazyLock::new(|| regex(r#"([A-Za-z][A-Za-z0-9+.-]*://)[^\s"'`]+"#));
        // Also matches commented-out unit settings. A trailing backslash continues a line, skipping any comment lines in between.
        static VARIABLES: LazyLock<Regex> = LazyLock::new(|| {
            regex(r"(?m)^([#; \t]*(?:Environment|SetCredential\w*)[ \t]*=)(?:.*\\\n(?:[#;].*\n)*)*.*$")
        });

        let mut text = without_quotations(text);
        // Replace the longest secrets first, since one secret can contain another.
        let mut secrets: Vec<&String> = self.0.iter().collect();
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        for secret in secrets {
            text = text.replace(secret, REDACTED);
        }
        for pattern in [&*URL, &*VARIABLES] {
            text =
                pattern.replace_all(&text, |found: &Captures<'_>| format!("{}{REDACTED}", &found[1])).into();
        }
        text
    }
}

/// Removes what problems of an invalid configuration quote: the line of the file, and words in quotation marks. Each problem starts with
/// `FILE:LINE:COLUMN: `, and indented lines follow. The journal has only the text of these problems, also from earlier releases.
fn without_quotations(text: &str) -> String {
    static PLACE: LazyLock<Regex> = LazyLock::new(|| regex(r":\d+:\d+: "));
    static QUOTED: LazyLock<Regex> = LazyLock::new(|| regex(r#""(?:[^"\\]|\\.)*("|$)"#));
    // The beginning of a line of `journalctl`.
    static PREFIX: LazyLock<Regex> = LazyLock::new(|| regex(r"^\S+ \S+ \S+\[\d+\]: "));

    let mut follows_problem = false;
    let mut kept = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let prefix_length = PREFIX.find(line).map_or(0, |prefix| prefix.end());
        let (_, message) = line.split_at(prefix_length);
        let words = message.trim_start();
        let is_problem = PLACE.is_match(line);
        // The journal excerpt may start in the middle of a configuration error report.
        if is_problem || prefix_length > 0 {
            follows_problem = true;
        }

        let indentation = message.len() - words.len();
        let continues_problem = follows_problem && indentation >= 4;
        let is_help = continues_problem && words.starts_with("help: ");
        if is_problem || is_help {
            kept.push_str(&QUOTED.replace_all(line, QUOTED_REDACTED));
        } else if !continues_problem {
            kept.push_str(line);
        }
    }
    kept
}

#[expect(clippy::unwrap_used, reason = "the tests compile every pattern")]
fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).unwrap()
}
