//! The keys of an `[[alert]]` with `webhook`.

use healthcheck::{Secret, passwords};
use reqwest::Url;
use reqwest::header::{AUTHORIZATION, CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};

use super::url::is_remote;
use crate::reading::secret::{self, secret};
use crate::reading::section::Section;
use crate::reading::value;
use crate::report::{Fault, Reported};

const URL_HELP: &str = "write a URL, for example \"https://alerts.example.com/lvsd\"";
const KEY_HELP: &str =
    "write the integration key of PagerDuty as routing_key = \"KEY\" or routing_key = { file = \"PATH\" }";
const HEADERS_HELP: &str = "write headers = { Authorization = \"Bearer TOKEN\" }";

/// The URL, payload format and extra HTTP headers of a webhook.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Webhook {
    pub url: Secret<Url>,
    pub format: WebhookFormat,
    pub headers: Vec<(String, Secret)>,
}

/// The JSON payload format that the receiver of a webhook expects.
#[derive(Clone, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum WebhookFormat {
    Lvsd,
    /// Slack's format, which Mattermost also accepts.
    Slack,
    Teams,
    PagerDuty {
        routing_key: Secret,
    },
    Alertmanager,
}

impl WebhookFormat {
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.into()
    }
}

impl Webhook {
    /// Whether requests to the webhook carry credentials. The URL's path counts only for receivers known to keep a token there.
    fn has_credentials(&self) -> bool {
        has_login(self.url.expose())
            || self.url.expose().query().is_some()
            || self.url.file().is_some()
            || !matches!(self.format, WebhookFormat::Lvsd | WebhookFormat::Alertmanager)
            || passwords::in_table(&self.headers).next().is_some()
    }

    /// The first key whose secret is written inline in `lvsd.toml`. A webhook URL usually is a secret: whoever knows it can post.
    fn key_with_secret(&self) -> Option<&'static str> {
        let is_public = matches!(self.format, WebhookFormat::PagerDuty { .. } | WebhookFormat::Alertmanager)
            && !has_login(self.url.expose())
            && self.url.expose().query().is_none();
        if self.url.file().is_none() && !is_public {
            return Some("webhook");
        }
        if let WebhookFormat::PagerDuty { routing_key } = &self.format
            && routing_key.file().is_none()
        {
            return Some("routing_key");
        }
        if passwords::in_table(&self.headers).any(|password| !password.has_file) {
            return Some("headers");
        }
        None
    }
}

pub(super) fn webhook(section: &Section<'_>) -> Result<Webhook, Reported> {
    let url = section.required("webhook", "", secret(section.directory, URL_HELP, url));
    let format = format(section);
    let headers = secret::headers(section, HEADERS_HELP, |name| {
        if [CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING].contains(name) {
            Err(Fault::new(format!("lvsd sets the header `{name}` itself"), "remove it"))
        } else if name == AUTHORIZATION && url.as_ref().is_ok_and(|url| has_login(url.expose())) {
            Err(Fault::new(
                "the URL already has a user and password",
                "remove this header, or the user and password in `webhook`",
            ))
        } else {
            Ok(())
        }
    });
    let webhook = Webhook { url: url?, format: format?, headers: headers? };

    let url = webhook.url.expose();
    if url.scheme() == "http" && is_remote(url) && webhook.has_credentials() {
        let what = "the password or token of this webhook is sent without TLS";
        section.problems.warn(section.key_or_table_span("webhook"), what, "use https://");
    }
    if let Some(key) = webhook.key_with_secret() {
        section.problems.note_secret(section.key_or_table_span(key));
    }
    Ok(webhook)
}

fn url(text: &str) -> Result<Url, Fault> {
    match Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(url),
        Ok(_) => Err(Fault::new("this URL does not begin with http:// or https://", URL_HELP)),
        Err(cause) => Err(Fault::new(format!("this is not a URL: {cause}"), URL_HELP)),
    }
}

fn has_login(url: &Url) -> bool {
    !url.username().is_empty() || url.password().is_some()
}

fn format(section: &Section<'_>) -> Result<WebhookFormat, Reported> {
    use WebhookFormat::{Alertmanager, Lvsd, PagerDuty, Slack, Teams};
    let formats = [Lvsd, Slack, Teams, PagerDuty { routing_key: Secret::new(String::new()) }, Alertmanager];
    let words = formats.each_ref().map(|format| (format.name(), format));
    let format = section.optional("format", value::word(&words))?;

    if let Some(PagerDuty { .. }) = format {
        let routing_key =
            section.required("routing_key", KEY_HELP, secret(section.directory, KEY_HELP, routing_key))?;
        return Ok(PagerDuty { routing_key });
    }
    if let Some(span) = section.key_span("routing_key") {
        section.not_misspelt("format")?;
        let help = "write format = \"pagerduty\", or remove `routing_key`";
        return Err(section.problems.add(span, "`routing_key` is only for PagerDuty", help));
    }
    Ok(format.cloned().unwrap_or(Lvsd))
}

fn routing_key(text: &str) -> Result<String, Fault> {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(text.to_owned())
    } else {
        Err(Fault::new("this is not a routing key", KEY_HELP))
    }
}
