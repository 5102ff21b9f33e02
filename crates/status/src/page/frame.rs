//! What surrounds each page: navigation, footer, icon, style sheet and script.

use std::sync::LazyLock;

use askama::Template;
use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::{SignedDuration, Timestamp};
use sha2::{Digest, Sha256};
use support::format::{instant, printable, short_digest};

use super::limits::short;
use crate::{Health, Status};

const STYLE: &str = concat!(include_str!("page.css"), include_str!("parts.css"), include_str!("chart.css"));
const SCRIPT: &str = concat!(
    include_str!("chart.js"),
    include_str!("controls.js"),
    include_str!("selection.js"),
    include_str!("live.js")
);
/// A snapshot is normally less than a second old.
const MAX_AGE: SignedDuration = SignedDuration::from_secs(10);
const NAVIGATION: [(&str, &str); 5] = [
    ("/", "Overview"),
    ("/services", "Services"),
    ("/cluster", "Cluster"),
    ("/events", "Events"),
    ("/history", "History"),
];
/// One line that fans out into three, as an SVG path in a square of 16 units.
const LOGO: &str = "M3 8h10M5 8c4 0 3-4 8-4M5 8c4 0 3 4 8 4";

/// The part of a status page that changes with the status.
pub struct Content {
    pub(super) title: String,
    pub(super) icon: String,
    /// The rendered HTML body of the status page.
    pub body: String,
    /// Whether the object or the runbook that the page is about exists.
    pub is_found: bool,
}

#[derive(Template)]
#[template(path = "page/frame.html")]
pub(super) struct Frame<'a> {
    pub(super) status: &'a Status,
    pub(super) title: String,
    /// The current entry of the navigation, or nothing.
    pub(super) path: &'a str,
    /// `None` if the page cannot be filtered.
    pub(super) filter: Option<&'a str>,
    /// Whether the director has stopped publishing its status.
    pub(super) is_outdated: bool,
    pub(super) main: &'a str,
}

impl<'a> Frame<'a> {
    fn navigation(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let has_services = !self.status.services.is_empty();
        NAVIGATION.into_iter().filter(move |(target, _)| has_services || *target != "/services")
    }

    pub(super) fn new(status: &'a Status, title: &str, now: Timestamp) -> Self {
        let is_outdated = now.duration_since(status.generated_at) > MAX_AGE;
        Self { status, title: short(title), path: "", filter: None, is_outdated, main: "" }
    }

    /// Renders the frame around the HTML of a page.
    pub(super) fn around(mut self, main: &'a str) -> askama::Result<Content> {
        self.main = main;
        // Sanitising the whole body affects only inserted data: the templates have no control characters except line breaks.
        Ok(Content { body: printable(&self.render()?), icon: self.icon(), title: self.title, is_found: true })
    }

    /// Whether good states are grey, because they do not mean that clients are served.
    fn is_muted(&self) -> bool {
        self.is_outdated || self.status.cluster.as_ref().is_some_and(|cluster| !cluster.quorate)
    }

    /// The icon of the tab as a data URL. Its colour and its shape show the health.
    fn icon(&self) -> String {
        let (colour, path) = match self.status.health {
            Health::Ok => ("2f5bd0", LOGO),
            Health::Degraded => ("b86e00", "M8 3.5v5.5M8 12v.5"),
            Health::Critical => ("c42b2b", "M5 5l6 6M11 5l-6 6"),
        };
        let svg = format!(
            "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'><rect width='16' height='16' rx='4' fill='#{colour}'/>\
             <path d='{path}' fill='none' stroke='#fff' stroke-width='1.7' stroke-linecap='round'/></svg>"
        );
        format!("data:image/svg+xml;base64,{}", BASE64_STANDARD.encode(svg))
    }
}

#[derive(Template)]
#[template(path = "page/document.html")]
struct Document<'a> {
    content: &'a Content,
    is_live: bool,
}

/// Renders a status page as a complete HTML document.
pub fn document(content: &Content) -> askama::Result<String> {
    Document { content, is_live: true }.render()
}

/// Renders a document that neither changes nor reloads, as a form needs. `main` is HTML, and begins with the heading.
pub fn plain(status: &Status, title: &str, main: &str) -> askama::Result<String> {
    let content = Frame::new(status, title, status.generated_at).around(main)?;
    Document { content: &content, is_live: false }.render()
}

/// The `Content-Security-Policy`, which allows only the page's own style and script.
#[must_use]
pub fn policy() -> &'static str {
    static POLICY: LazyLock<String> = LazyLock::new(|| {
        let [style, script] = [STYLE, SCRIPT].map(|text| BASE64_STANDARD.encode(Sha256::digest(text)));
        format!(
            "default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{script}'; connect-src 'self'; \
             img-src data:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
        )
    });
    &POLICY
}

/// A hash of the style sheet and the script, by which open pages notice a new version of lvsd.
fn version() -> &'static str {
    static VERSION: LazyLock<String> =
        LazyLock::new(|| BASE64_STANDARD.encode(Sha256::digest([STYLE, SCRIPT].concat())));
    &VERSION
}
