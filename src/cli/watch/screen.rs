//! What the screen shows, and how keys change it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::ControlFlow;

use jiff::{SignedDuration, Timestamp};
use ratatui::Frame;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Row, Table, Wrap};

use super::Answer;
use crate::status::delivery::Deliveries;
use crate::status::explain::{Subject, SubjectKind};
use crate::status::filter::Filter;
use crate::status::history::realserver_name;
use crate::status::wording::Level;
use crate::status::{Finding, Status, text};
use crate::support::events::Event;
use crate::support::format::{age, instant, rate, short_age, truncated};

/// The characters of a sparkline, from empty to full.
const BARS: [char; 9] =
    [' ', '\u{2581}', '\u{2582}', '\u{2583}', '\u{2584}', '\u{2585}', '\u{2586}', '\u{2587}', '\u{2588}'];
/// The number of samples in a load sparkline.
const CHART: usize = 30;
const MAX_PROBLEMS: usize = 5;
const MAX_EVENTS: usize = 4;
/// How far Page Up and Page Down go.
const PAGE: usize = 10;
/// The maximum length of a displayed text, in characters.
const MAX_TEXT: usize = 300;
/// The age above which the status is marked as stale. It is normally less than two seconds old.
const MAX_AGE: SignedDuration = SignedDuration::from_secs(5);
const KEYS: &str = "q quit   \u{2191}\u{2193} select   Enter explain   / filter";
const EXPLANATION_KEYS: &str = "q quit   \u{2191}\u{2193} scroll   Esc back";

#[derive(Default)]
pub(super) struct Screen {
    status: Option<Status>,
    /// Recent events, newest first.
    events: Vec<Event>,
    /// Why the last status request to the daemon failed.
    error: Option<String>,
    /// All nodes, VIPs, services and realservers, in the order of their table rows.
    entries: Vec<Entry>,
    /// The nodes, VIPs, services and realservers that match the user's filter.
    objects: Vec<Subject>,
    /// The recent load samples for each row's sparkline, oldest first.
    charts: BTreeMap<Subject, VecDeque<f64>>,
    /// The index of the selected row.
    selected: usize,
    /// The user's search filter: only rows whose text contains all of its words are shown.
    filter: String,
    is_filter_edited: bool,
    /// The node, VIP, service or realserver whose details are open, and the first visible line.
    explanation: Option<(Subject, usize)>,
}

impl Screen {
    pub(super) fn on_answer(&mut self, answer: anyhow::Result<Answer>) {
        match answer {
            Ok(Answer { status, events }) => {
                self.entries = entries(&status);
                self.continue_charts();
                (self.status, self.events, self.error) = (Some(status), events, None);
                self.select_objects();
            }
            Err(error) => self.error = Some(format!("{error:#}")),
        }
    }

    fn continue_charts(&mut self) {
        let mut former = mem::take(&mut self.charts);
        for Entry { object, load, .. } in &self.entries {
            let Some(load) = load else { continue };
            let mut chart = former.remove(object).unwrap_or_default();
            if chart.len() == CHART {
                chart.pop_front();
            }
            chart.push_back(*load);
            self.charts.insert(object.clone(), chart);
        }
    }

    /// Filters the table rows, and keeps the selected row if it still matches.
    fn select_objects(&mut self) {
        let selected = self.objects.get(self.selected).cloned();
        let filter = Filter::new(&self.filter);
        let matching = self.entries.iter().filter(|it| filter.matches(&[&it.object.to_string(), &it.state]));
        self.objects = matching.map(|entry| entry.object.clone()).collect();
        let place = selected.and_then(|selected| self.objects.iter().position(|it| *it == selected));
        self.selected = place.unwrap_or(self.selected).min(self.objects.len().saturating_sub(1));
    }

    /// Returns `Break` if the user wants to leave.
    pub(super) fn on_key(&mut self, key: KeyEvent) -> ControlFlow<()> {
        if key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL) {
            return ControlFlow::Break(());
        }
        if self.is_filter_edited {
            self.edit_filter(key);
            return ControlFlow::Continue(());
        }
        let max = match &self.explanation {
            Some((object, _)) => self.explain(object).len(),
            None => self.objects.len(),
        };
        let position = match &mut self.explanation {
            Some((_, line)) => line,
            None => &mut self.selected,
        };
        let last = max.saturating_sub(1);
        match key.code {
            KeyCode::Char('q') => return ControlFlow::Break(()),
            KeyCode::Up | KeyCode::Char('k') => *position = position.saturating_sub(1),
            KeyCode::Down | KeyCode::Char('j') => *position = (*position + 1).min(last),
            KeyCode::PageUp => *position = position.saturating_sub(PAGE),
            KeyCode::PageDown => *position = (*position + PAGE).min(last),
            KeyCode::Home => *position = 0,
            KeyCode::End => *position = last,
            KeyCode::Enter if self.explanation.is_none() => {
                self.explanation = self.objects.get(self.selected).map(|object| (object.clone(), 0));
            }
            KeyCode::Esc if self.explanation.is_none() => {
                self.filter.clear();
                self.select_objects();
            }
            KeyCode::Esc | KeyCode::Enter | KeyCode::Backspace => self.explanation = None,
            KeyCode::Char('/') => (self.explanation, self.is_filter_edited) = (None, true),
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn edit_filter(&mut self, key: KeyEvent) {
        let has_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            // Some terminals send Ctrl-H for Backspace.
            KeyCode::Char('h') if has_control => drop(self.filter.pop()),
            KeyCode::Backspace => drop(self.filter.pop()),
            KeyCode::Char(c) if !has_control => self.filter.push(c),
            KeyCode::Enter => self.is_filter_edited = false,
            KeyCode::Esc => {
                self.filter.clear();
                self.is_filter_edited = false;
            }
            _ => {}
        }
        self.select_objects();
    }

    /// The lines of the detail view for a node, VIP, service or realserver.
    fn explain(&self, object: &Subject) -> Vec<String> {
        let Some(status) = &self.status else { return Vec::new() };
        let text = text::explain(status, object, &self.events, status.generated_at);
        text.unwrap_or_else(|missing| missing).lines().map(ToOwned::to_owned).collect()
    }

    pub(super) fn draw(&self, frame: &mut Frame<'_>, now: Timestamp) {
        let rows = [Constraint::Length(1), Constraint::Fill(1), Constraint::Length(1)];
        let [head, body, foot] = Layout::vertical(rows).areas(frame.area());
        frame.render_widget(self.head(now), head);
        frame.render_widget(self.foot(), foot);
        let Some(status) = &self.status else { return };
        match &self.explanation {
            Some((object, first)) => {
                let lines = self.explain(object);
                // The detail view may have become shorter since the user scrolled.
                let first = lines.len().saturating_sub(1).min(*first);
                let lines: Vec<Line<'_>> = lines.into_iter().skip(first).map(Line::from).collect();
                frame.render_widget(Paragraph::new(lines).wrap(Wrap { trim: false }), body);
            }
            None => self.draw_overview(frame, status, body, now),
        }
    }

    fn head(&self, now: Timestamp) -> Line<'_> {
        let mut head = Line::default();
        if let Some(status) = &self.status {
            head.push_span(Span::styled(status.summary(), style(status.health.level())));
            head.push_span(format!("  {}  lvsd {}", plain(&status.node), plain(&status.version)));
            if let Some(cluster) = &status.cluster {
                let (level, quorum) = cluster.quorum();
                head.push_span("  ");
                head.push_span(Span::styled(quorum, style(level)));
            }
            let total: f64 = status.services.iter().map(|it| it.total().connections_per_second).sum();
            head.push_span(format!("  {} connections/s  {}", rate(total), instant(status.generated_at)));
            if now.duration_since(status.generated_at) > MAX_AGE {
                head.push_span(Span::from(format!(" ({} ago)", age(now, status.generated_at))).red());
            }
        }
        head
    }

    fn foot(&self) -> Line<'_> {
        match &self.error {
            _ if self.is_filter_edited => Line::from(format!("filter: {}\u{2588}", plain(&self.filter))),
            Some(error) => Line::from(plain(error)).red(),
            None if self.explanation.is_some() => Line::from(EXPLANATION_KEYS).dim(),
            None if self.filter.is_empty() => Line::from(KEYS).dim(),
            None => Line::from(format!("{KEYS}   Esc show all, not only {:?}", plain(&self.filter))).dim(),
        }
    }

    fn draw_overview(&self, frame: &mut Frame<'_>, status: &Status, area: Rect, now: Timestamp) {
        let problems = problems(status, now);
        let events = self.events.iter().take(MAX_EVENTS).map(event_line);
        let events: Vec<Line<'_>> = if area.height < 24 { Vec::new() } else { events.collect() };
        let height = |lines: &[Line<'_>]| {
            let length = u16::try_from(lines.len()).unwrap_or_default();
            Constraint::Length(if length > 0 { length + 1 } else { 0 })
        };
        let parts = [height(&problems), Constraint::Fill(1), height(&events)];
        let [top, middle, bottom] = Layout::vertical(parts).areas(area);
        frame.render_widget(Paragraph::new(problems), top);
        frame.render_widget(self.table(status, middle, now), middle);
        // An empty line separates the events from the table.
        let [_, bottom] = Layout::vertical([Constraint::Length(1), Constraint::Fill(1)]).areas(bottom);
        frame.render_widget(Paragraph::new(events), bottom);
    }

    fn table(&self, status: &Status, area: Rect, now: Timestamp) -> Table<'_> {
        let height = usize::from(area.height).saturating_sub(1);
        let first = self.selected.saturating_sub(height / 2).min(self.objects.len().saturating_sub(height));
        let chart = usize::from(area.width).saturating_sub(90).clamp(8, CHART);
        let visible = self.objects.iter().enumerate().skip(first).take(height);
        let rows = visible.filter_map(|(index, object)| {
            let explanation = status.explain(object, now)?;
            let loads = self.charts.get(object);
            let load = loads.and_then(|loads| loads.back()).map(|load| rate(*load));
            let cells = [
                Line::from(self.title(object)),
                Line::styled(plain(&explanation.state), style(explanation.level)),
                Line::from(short_age(now, explanation.since)).right_aligned(),
                Line::from(load.unwrap_or_default()).right_aligned(),
                Line::from(loads.map(|loads| sparkline(loads, chart)).unwrap_or_default()),
                Line::from(plain(&explanation.reason)),
            ];
            Some((index, cells))
        });
        let rows: Vec<_> = rows.collect();
        let titles = ["", "state", "since", "load", "", "reason"].map(Line::from);
        let widths = [36, 24, 9, 7].into_iter().enumerate().map(|(column, max)| {
            let cells = rows.iter().map(|(_, cells)| cells).chain([&titles]);
            cells.filter_map(|cells| cells.get(column)).map(Line::width).max().unwrap_or_default().min(max)
        });
        let widths = widths.chain([chart]).map(|width| u16::try_from(width).unwrap_or(u16::MAX));
        // The last column, the reason for a row's state, gets the remaining width.
        let widths: Vec<_> = widths.map(Constraint::Length).chain([Constraint::Fill(1)]).collect();
        let rows = rows.into_iter().map(|(index, cells)| {
            let row = Row::new(cells);
            if index == self.selected { row.reversed() } else { row }
        });
        Table::new(rows, widths).header(Row::new(titles).dim())
    }

    /// The name of an object in the table. Without a filter, realservers follow their service.
    fn title(&self, object: &Subject) -> String {
        match object.name.split_once('/') {
            Some((_, realserver)) if object.kind == SubjectKind::Realserver && self.filter.is_empty() => {
                format!("  {}", plain(realserver))
            }
            _ => plain(&object.to_string()),
        }
    }
}

struct Entry {
    object: Subject,
    state: String,
    /// The connections per second of a node or a service, or the active connections of a realserver.
    load: Option<f64>,
}

/// Builds the table rows: nodes, VIPs, and services with their realservers.
fn entries(status: &Status) -> Vec<Entry> {
    let entry = |kind, name: &str, state: &str, load| Entry {
        object: Subject { kind, name: name.to_owned() },
        state: state.to_owned(),
        load,
    };
    let nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes).map(|node| {
        let load = node.traffic.connections_per_second;
        entry(SubjectKind::Node, &node.name, node.state.into_str(), Some(load))
    });
    let vips = status.vips.iter().map(|vip| entry(SubjectKind::Vip, &vip.name, &vip.location().1, None));
    let routed_vips = status.routed_vips.iter();
    let routed_vips = routed_vips.map(|vip| entry(SubjectKind::Vip, &vip.name, vip.state.into_str(), None));
    let mut entries: Vec<_> = nodes.chain(vips).chain(routed_vips).collect();
    let deliveries = Deliveries::new(status);
    for service in status.services_by_state() {
        let load = service.total().connections_per_second;
        entries.push(entry(
            SubjectKind::Service,
            &service.name,
            deliveries.of(service).shown(service).1,
            Some(load),
        ));
        entries.extend(service.realservers_by_level().into_iter().map(|realserver| {
            let name = realserver_name(&service.name, &realserver.name);
            let load = f64::from(realserver.active_everywhere);
            entry(SubjectKind::Realserver, &name, realserver.state.into_str(), Some(load))
        }));
    }
    entries
}

/// The problems that this director reports, followed by the problems that only other directors report.
fn problems(status: &Status, now: Timestamp) -> Vec<Line<'_>> {
    let elsewhere = status.problems_elsewhere();
    let elsewhere =
        elsewhere.flat_map(|(node, problems)| problems.into_iter().map(move |it| (Some(node), it)));
    let all: Vec<_> = status.problems.iter().map(|problem| (None, problem)).chain(elsewhere).collect();
    let line = |(node, problem): &(Option<&str>, &Finding)| {
        let node = node.map(|node| format!(" on {}", plain(node))).unwrap_or_default();
        Line::from(vec![
            Span::styled(plain(&problem.object.to_string()) + &node, style(problem.severity.level())),
            Span::from(format!("  {}  {}", short_age(now, problem.since), plain(&problem.what))),
        ])
    };
    let mut lines: Vec<Line<'_>> = all.iter().take(MAX_PROBLEMS).map(line).collect();
    let more = all.len() - lines.len();
    if more > 0 {
        lines.push(Line::from(format!("and {more} more problems")));
    }
    lines
}

fn event_line(event: &Event) -> Line<'_> {
    Line::from(format!("{}  {}  {}", instant(event.at), plain(&event.object.to_string()), plain(&event.what)))
        .dim()
}

/// Draws the latest load samples as a sparkline, scaled to the highest sample.
fn sparkline(values: &VecDeque<f64>, width: usize) -> String {
    let max = values.iter().copied().fold(1.0, f64::max);
    let bar = |value: &f64| {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a number from 0 to 8")]
        let level = (value / max * 8.0).ceil() as usize;
        BARS.get(level).copied().unwrap_or(' ')
    };
    values.iter().skip(values.len().saturating_sub(width)).map(bar).collect()
}

/// Reduces a text, which may come from another host, to one bounded line without control characters.
fn plain(text: &str) -> String {
    truncated(text, MAX_TEXT)
}

fn style(level: Level) -> Style {
    match level {
        Level::Good => Style::new().fg(Color::Green),
        Level::Note => Style::new().fg(Color::Cyan),
        Level::Warn => Style::new().fg(Color::Yellow),
        Level::Bad => Style::new().fg(Color::Red).bold(),
    }
}
