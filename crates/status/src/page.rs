//! Renders the status pages as HTML, from Askama templates.
//!
//! A `View` selects a page. `content` renders the part that changes, and `document` wraps it with the style sheet and the script. A page is
//! complete without scripts; `live.js` applies the changes that `api::pages` sends later. The API calls both functions on blocking threads.
//!
//! - `overview`, `object` and `sections` are the pages, and `frame` is what surrounds them.
//! - `tiles`, `cards`, `rows` and `traffic` collect the data of their parts. `plot` and `axes` draw the history.
//! - `context` is the input of all of them, and `limits` bounds their size. `anchors` keeps links to omitted objects working.

mod anchors;
mod axes;
mod cards;
mod context;
mod events;
mod frame;
mod limits;
mod monitors;
mod object;
mod overview;
mod plot;
mod rows;
mod sections;
mod tiles;
mod traffic;

use askama::Template as _;

use super::explain::Subject;
use super::history::Range;
use super::runbooks;

pub use context::Context;
pub use frame::{Content, document, plain, policy};

use frame::Frame;
use object::ObjectPage;
use overview::Overview;
use sections::{ClusterPage, EventsPage, RunbookPage, ServicesPage, VersionsPage};

/// Which page to show. A `filter` restricts it to entries that contain all of its words.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum View {
    Overview {
        filter: String,
        range: Range,
    },
    Services {
        filter: String,
    },
    Cluster {
        range: Range,
    },
    Events {
        filter: String,
    },
    /// The history of the configuration.
    Versions,
    Runbook {
        name: String,
    },
    Object {
        object: Subject,
        range: Range,
    },
}

/// Renders the changing part of a status page.
pub fn content(cx: &Context<'_>, view: &View) -> askama::Result<Content> {
    let status = cx.status;
    let frame = |title: &str| Frame::new(status, title, cx.now);
    let health = format!("{} {}", status.summary(), status.node);
    let section = |name, path| Frame { path, ..frame(&format!("{name}: {health}")) };
    match view {
        View::Overview { filter, range } => {
            let main = Overview::new(cx, filter, *range).render()?;
            Frame { path: "/", filter: Some(filter), ..frame(&health) }.around(&main)
        }
        View::Services { filter } => {
            let main = ServicesPage::new(cx, filter).render()?;
            Frame { filter: Some(filter), ..section("Services", "/services") }.around(&main)
        }
        View::Events { filter } => {
            let main = EventsPage::new(cx, filter).render()?;
            Frame { filter: Some(filter), ..section("Events", "/events") }.around(&main)
        }
        View::Cluster { range } => {
            section("Cluster", "/cluster").around(&ClusterPage::new(cx, *range).render()?)
        }
        View::Versions => section("History", "/history").around(&VersionsPage { cx }.render()?),
        View::Runbook { name } => {
            let runbook = runbooks::find(name);
            let title = runbook.map_or("There is no such runbook", runbooks::Runbook::title);
            let main = RunbookPage { title, runbook }.render()?;
            Ok(Content { is_found: runbook.is_some(), ..frame(title).around(&main)? })
        }
        View::Object { object, range } => {
            let page = ObjectPage::new(cx, object, *range);
            let state = page.explanation.as_ref().map(|explanation| explanation.label.as_str());
            let title = format!("{object}: {}", state.unwrap_or("unknown"));
            let main = page.render()?;
            Ok(Content { is_found: state.is_some(), ..frame(&title).around(&main)? })
        }
    }
}

#[cfg(test)]
mod tests;
