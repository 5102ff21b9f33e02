//! The runbooks of `docs/runbooks`. They are part of the program, because an outage can cut off other hosts.

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};
use strum::VariantArray;

/// Selects the root cause and the runbook of a problem, since most problems share one released code. Causes precede their consequences.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
pub enum Topic {
    /// The heartbeats, the broadcasts or the gateway of a pair.
    Pair,
    Quorum,
    SilentNode,
    LateNode,
    Link,
    /// A realserver serves although its checks fail.
    Held,
    FailedChecks,
    /// A service lacks realservers.
    Service,
    /// A monitor of a VIP fails.
    Program,
    /// Packets may not get from a VIP to a realserver and back.
    Path,
    FileDiffers,
    /// A reload was refused.
    Refused,
    Unowned,
    /// A director cannot take over VIPs.
    Takeover,
    Unmanaged,
    /// Another host uses an address.
    Conflict,
    Sync,
    Voters,
    Redundancy,
    Rules,
    SourcePorts,
    LateChecks,
    #[default]
    Other,
}

#[derive(Debug)]
pub(crate) struct Runbook {
    /// The name of the file, without `.md`.
    pub name: &'static str,
    markdown: &'static str,
}

macro_rules! embed {
    ($($name:literal)*) => {
        &[$(Runbook { name: $name, markdown: include_str!(concat!("../../../docs/runbooks/", $name, ".md")) }),*]
    };
}

pub(crate) static ALL: &[Runbook] = embed! {
    "alert-storm" "checks-late" "connection-refused" "connections-break" "dr-arp" "drain-does-not-end"
    "everything-held" "file-differs" "foreign-mac" "heartbeats-late" "keys-refused" "link-down"
    "lvsd-refuses" "moving-to-lvsd" "nat-replies-lost" "no-alert" "no-quorum" "node-dead" "one-realserver"
    "other-problems" "overload" "pair-divided" "program-down" "realserver-down" "reboot" "redundancy-lost"
    "rules" "slow-failover" "source-ports" "status-page" "table-changed" "tun-mtu" "two-answer" "vip-flaps" "vip-nowhere"
};

#[must_use]
pub(crate) fn find(name: &str) -> Option<&'static Runbook> {
    ALL.iter().find(|runbook| runbook.name == name)
}

/// The runbook of the problems that have none of their own.
pub(super) const GENERAL: &str = "other-problems";

/// One of the topics that have this runbook.
pub(super) fn topic_of(name: &str) -> Option<Topic> {
    Topic::VARIANTS.iter().copied().find(|topic| name_for(*topic) == name)
}

pub(super) const fn name_for(topic: Topic) -> &'static str {
    match topic {
        Topic::Pair => "pair-divided",
        Topic::Quorum => "no-quorum",
        Topic::SilentNode => "node-dead",
        Topic::LateNode => "heartbeats-late",
        Topic::Link => "link-down",
        Topic::Held => "everything-held",
        Topic::FailedChecks => "realserver-down",
        Topic::Service => "connection-refused",
        Topic::Program => "program-down",
        Topic::FileDiffers => "file-differs",
        Topic::Refused => "lvsd-refuses",
        Topic::Unowned | Topic::Takeover => "vip-nowhere",
        Topic::Conflict => "two-answer",
        Topic::Sync => "connections-break",
        Topic::Redundancy => "redundancy-lost",
        Topic::Rules => "rules",
        Topic::SourcePorts => "source-ports",
        Topic::LateChecks => "checks-late",
        Topic::Path | Topic::Voters | Topic::Unmanaged | Topic::Other => GENERAL,
    }
}

impl Runbook {
    #[must_use]
    pub(crate) fn title(&self) -> &'static str {
        self.markdown.lines().next().unwrap_or_default().trim_start_matches("# ")
    }

    /// The text after the title. HTML in the file is escaped. Links to other runbooks are relative: `NAME#ANCHOR`. The rest of the manual
    /// is not served, so its links become the names of files.
    #[must_use]
    pub(crate) fn html(&self) -> String {
        let (_title, body) = self.markdown.split_once('\n').unwrap_or_default();
        let mut events = Vec::new();
        // The path that follows the text of the current link, if its target is not served.
        let mut link_suffix = Vec::new();
        for (mut event, range) in Parser::new_ext(body, Options::ENABLE_TABLES).into_offset_iter() {
            match &mut event {
                Event::Html(text) | Event::InlineHtml(text) => events.push(Event::Text(text.clone())),
                Event::Start(Tag::Image { .. }) | Event::End(TagEnd::Image) => {}
                Event::Start(Tag::Heading { id, .. }) => {
                    *id = body.get(range).map(|heading| anchor(heading).into());
                    events.push(event);
                }
                Event::Start(Tag::Link { dest_url, .. }) if is_served(dest_url) => {
                    *dest_url = dest_url.replacen(".md", "", 1).into();
                    events.push(event);
                }
                Event::Start(Tag::Link { dest_url, .. }) => {
                    let path = Event::Code(dest_url.replacen("../", "docs/", 1).into());
                    link_suffix = vec![Event::Text(" (".into()), path, Event::Text(")".into())];
                }
                Event::End(TagEnd::Link) if !link_suffix.is_empty() => events.append(&mut link_suffix),
                _ => events.push(event),
            }
        }

        let mut text = String::new();
        html::push_html(&mut text, events.into_iter());
        // Long commands scroll sideways, which must work by keyboard.
        text.replace("<pre>", "<pre tabindex=\"0\">")
    }
}

/// Whether a link leads to a place in the same runbook, or to another runbook.
fn is_served(url: &str) -> bool {
    let file = url.split('#').next().unwrap_or_default();
    file.is_empty() || file.strip_suffix(".md").and_then(find).is_some()
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let words = heading.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
    words.trim().to_lowercase().replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_file_is_embedded_and_each_problem_has_a_runbook() {
        for file in std::fs::read_dir(fixtures::repository().join("docs/runbooks")).unwrap() {
            let path = file.unwrap().path();
            let runbook = find(path.file_stem().unwrap().to_str().unwrap());
            assert!(runbook.is_some_and(|it| it.markdown.starts_with("# ")), "{}", path.display());
        }
        for topic in Topic::VARIANTS {
            assert!(find(name_for(*topic)).is_some(), "{topic:?}");
        }
    }

    #[test]
    fn each_link_leads_to_a_runbook_and_its_heading() {
        for runbook in ALL {
            for rest in runbook.html().split("href=\"").skip(1) {
                let link = rest.split('"').next().unwrap();
                let (name, id) = link.split_once('#').unwrap_or((link, ""));
                let target = if name.is_empty() { runbook } else { find(name).expect(link) };
                assert!(id.is_empty() || target.html().contains(&format!("id=\"{id}\"")), "{link}");
            }
        }
    }

    #[test]
    fn only_links_to_runbooks_become_markup() {
        let markdown = "# Title\n[a](rules.md#x) [b](../cib.md#y) [c](javascript:z) <b> ![d](e.png)";
        let runbook = Runbook { name: "", markdown };
        let expected = "<p><a href=\"rules#x\">a</a> b (<code>docs/cib.md#y</code>) c (<code>javascript:z</code>) &lt;b&gt; d</p>\n";
        assert_eq!((runbook.title(), &*runbook.html()), ("Title", expected));
    }
}
