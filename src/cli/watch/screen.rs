//! What the screen shows, and how keys change it.

mod table;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::ControlFlow;

use jiff::{SignedDuration, Timestamp};
use lvsd::status::delivery::Deliveries;
use lvsd::status::explain::{Subject, SubjectKind};
use lvsd::status::filter::Filter;
use lvsd::status::headline::Headline;
use lvsd::status::history::realserver_name;
use lvsd::status::wording::Level;
use lvsd::status::{Finding, Service, Status, text};
use lvsd::support::events::Event;
use lvsd::support::format::{age, rate, short_age, truncated};
use ratatui::Frame;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Wrap};

use super::Answer;
use table::{CHART, Row, indented, length};

const MAX_PROBLEMS: usize = 5;
const MAX_EVENTS: usize = 4;
/// An overview with fewer lines leaves the events out.
const MIN_HEIGHT_FOR_EVENTS: u16 = 24;
/// How far Page Up and Page Down go.
const PAGE: usize = 10;
/// The maximum length of a displayed text, in characters.
const MAX_TEXT: usize = 500;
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
    /// The recent load samples for each row's sparkline, oldest first. `None` is unknown.
    charts: BTreeMap<Subject, VecDeque<Option<f64>>>,
    /// The index of the selected row.
    selected: usize,
    /// The user's search filter: only rows whose text contains all of its words are shown.
    filter: String,
    is_filter_edited: bool,
    explanation: Option<OpenExplanation>,
    /// The width of the last frame, at which an explanation wraps.
    width: Cell<usize>,
}

/// The node, VIP, service or realserver whose details are open.
struct OpenExplanation {
    object: Subject,
    /// The index of the first visible line.
    first_line: usize,
}

impl Screen {
    pub(super) fn on_answer(&mut self, answer: anyhow::Result<Answer>) {
        match answer {
            Ok(Answer { status, events }) => {
                self.entries = entries(&status);
                self.continue_charts();
                self.status = Some(status);
                self.events = events;
                self.error = None;
                self.select_objects();
            }
            Err(error) => self.error = Some(format!("{error:#}")),
        }
    }

    fn continue_charts(&mut self) {
        let mut former = mem::take(&mut self.charts);
        for Entry { object, load, .. } in
            self.entries.iter().filter(|entry| entry.object.kind != SubjectKind::Vip)
        {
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
        let matching =
            self.entries.iter().filter(|entry| filter.matches(&[&entry.object.to_string(), &entry.state]));
        self.objects = matching.map(|entry| entry.object.clone()).collect();
        let place = selected.and_then(|selected| self.objects.iter().position(|object| *object == selected));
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

        // The same keys scroll an open explanation, or else move the selection.
        let line_count = match &self.explanation {
            Some(open) => self.explain(&open.object).len(),
            None => self.objects.len(),
        };
        let position = match &mut self.explanation {
            Some(open) => &mut open.first_line,
            None => &mut self.selected,
        };
        let last = line_count.saturating_sub(1);

        match key.code {
            KeyCode::Char('q') => return ControlFlow::Break(()),
            KeyCode::Up | KeyCode::Char('k') => *position = position.saturating_sub(1),
            KeyCode::Down | KeyCode::Char('j') => *position = (*position + 1).min(last),
            KeyCode::PageUp => *position = position.saturating_sub(PAGE),
            KeyCode::PageDown => *position = (*position + PAGE).min(last),
            KeyCode::Home => *position = 0,
            KeyCode::End => *position = last,
            KeyCode::Enter if self.explanation.is_none() => {
                let selected = self.objects.get(self.selected).cloned();
                self.explanation = selected.map(|object| OpenExplanation { object, first_line: 0 });
            }
            KeyCode::Esc if self.explanation.is_none() => {
                self.filter.clear();
                self.select_objects();
            }
            KeyCode::Esc | KeyCode::Enter | KeyCode::Backspace => self.explanation = None,
            KeyCode::Char('/') => {
                self.explanation = None;
                self.is_filter_edited = true;
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn edit_filter(&mut self, key: KeyEvent) {
        let has_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            // Some terminals send Ctrl-H for Backspace.
            KeyCode::Char('h') if has_control => {
                self.filter.pop();
            }
            KeyCode::Backspace => {
                self.filter.pop();
            }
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
        let style = text::Style { colour: false, width: Some(self.width.get()) };
        let text = text::explain(status, object, &self.events, status.generated_at, style);
        text.unwrap_or_else(|missing| missing).lines().map(ToOwned::to_owned).collect()
    }

    pub(super) fn draw(&self, frame: &mut Frame<'_>, now: Timestamp) {
        self.width.set(frame.area().width.into());
        let foot_lines = self.foot();
        let rows = [Constraint::Length(1), Constraint::Fill(1), length(foot_lines.len())];
        let [head, body, foot] = Layout::vertical(rows).areas(frame.area());
        frame.render_widget(self.head(now), head);
        frame.render_widget(Paragraph::new(foot_lines), foot);
        let Some(status) = &self.status else { return };
        match &self.explanation {
            Some(OpenExplanation { object, first_line }) => {
                let lines = self.explain(object);
                // The detail view may have become shorter since the user scrolled.
                let first = lines.len().saturating_sub(1).min(*first_line);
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
            let deliveries = Deliveries::new(status);
            let total: Option<f64> =
                status.services.iter().map(|service| load_of(&deliveries, service)).sum();
            if let Some(total) = total
                && !status.services.is_empty()
            {
                head.push_span(format!("  {} conn/s", rate(total)));
            }
            if now.duration_since(status.generated_at) > MAX_AGE {
                head.push_span(Span::from(format!("  {} ago", age(now, status.generated_at))).red());
            } else {
                head.push_span(status.generated_at.strftime("  %T UTC").to_string());
            }
        }
        head
    }

    fn foot(&self) -> Vec<Line<'_>> {
        if self.is_filter_edited {
            return vec![Line::from(format!("filter: {}\u{2588}", plain(&self.filter)))];
        }
        let keys = match &self.error {
            Some(error) => return paragraph(error, self.width.get(), Style::new().red()),
            None if self.explanation.is_some() => EXPLANATION_KEYS.to_owned(),
            None if self.filter.is_empty() => KEYS.to_owned(),
            None => format!("{KEYS}   Esc show all, not only {:?}", plain(&self.filter)),
        };
        paragraph(&keys, self.width.get(), Style::new().dim())
    }

    fn draw_overview(&self, frame: &mut Frame<'_>, status: &Status, area: Rect, now: Timestamp) {
        let width = usize::from(area.width);
        let height = usize::from(area.height);
        let headline = Headline::of(status, now);
        let mut top = paragraph(&headline.clients, width, style(headline.level));
        top.extend(problems(status, now, width, height / 3));
        top.push(Line::default());

        let mut bottom = Vec::new();
        if area.height >= MIN_HEIGHT_FOR_EVENTS {
            let events = self.events.iter().filter(|event| !event.is_routine()).take(MAX_EVENTS);
            bottom = first_paragraphs(events.map(|event| event_lines(event, width)), height / 4).concat();
        }
        if !bottom.is_empty() {
            bottom.insert(0, Line::default());
        }

        let parts = [length(top.len()), Constraint::Fill(1), length(bottom.len())];
        let [top_area, middle, bottom_area] = Layout::vertical(parts).areas(area);
        frame.render_widget(Paragraph::new(top), top_area);
        self.draw_table(frame, status, middle, now);
        frame.render_widget(Paragraph::new(bottom), bottom_area);
    }

    fn draw_table(&self, frame: &mut Frame<'_>, status: &Status, area: Rect, now: Timestamp) {
        // The titles take one line. The selected row stays in the middle, except near the ends of the list.
        let height = usize::from(area.height).saturating_sub(1);
        let max_first = self.objects.len().saturating_sub(height);
        let first = self.selected.saturating_sub(height / 2).min(max_first);
        let objects = self.objects.iter().enumerate().skip(first).take(height);
        let rows =
            objects.filter_map(|(index, object)| self.row(status, object, index == self.selected, now));
        table::draw(frame, area, &rows.collect::<Vec<_>>());
    }

    fn row(&self, status: &Status, object: &Subject, is_selected: bool, now: Timestamp) -> Option<Row<'_>> {
        let explanation = status.explain(object, now)?;
        let loads = self.charts.get(object);
        let load =
            loads.and_then(VecDeque::back).map_or_default(|load| load.map_or_else(|| "-".to_owned(), rate));
        let age = explanation.since.map_or_default(|since| short_age(now, since));
        let cells = [
            Line::from(self.title(object)),
            Line::styled(plain(&explanation.label), style(explanation.level)),
            Line::from(age).right_aligned(),
            Line::from(load).right_aligned(),
        ];
        let is_unusual = explanation.level >= Level::Warn;
        Some(Row { cells, loads, reason: plain(&explanation.reason), is_unusual, is_selected })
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
    /// The connections per second of a node or a service, or the active connections of a realserver. `None` if that is unknown.
    load: Option<f64>,
}

/// Builds the table rows: nodes, VIPs, and services with their realservers.
fn entries(status: &Status) -> Vec<Entry> {
    let deliveries = Deliveries::new(status);
    let mut entries = Vec::new();
    let mut add = |kind, name: &str, state: &str, load| {
        let object = Subject { kind, name: name.to_owned() };
        entries.push(Entry { object, state: state.to_owned(), load });
    };

    if let Some(cluster) = &status.cluster {
        for node in &cluster.nodes {
            let is_known = !deliveries.lacks_counters_of(status, node);
            let load = is_known.then_some(node.traffic.connections_per_second);
            add(SubjectKind::Node, &node.name, cluster.state_of(node), load);
        }
    }
    for vip in &status.vips {
        let (_, location) = deliveries.location(vip);
        add(SubjectKind::Vip, &vip.name, &location, None);
    }
    for vip in &status.routed_vips {
        add(SubjectKind::Vip, &vip.name, vip.state.into_str(), None);
    }

    for service in status.services_by_state() {
        let service_load = load_of(&deliveries, service);
        let state = deliveries.shown(service).state;
        add(SubjectKind::Service, &service.name, state, service_load);
        for realserver in service.realservers_by_level() {
            let name = realserver_name(&service.name, &realserver.name);
            let load = service_load.map(|_| f64::from(realserver.active_everywhere));
            add(SubjectKind::Realserver, &name, realserver.state.into_str(), load);
        }
    }
    entries
}

fn load_of(deliveries: &Deliveries<'_>, service: &Service) -> Option<f64> {
    (!deliveries.lacks_counters(service)).then(|| service.total().connections_per_second)
}

/// The causes that this director reports, followed by the problems that only other directors report.
fn problems(status: &Status, now: Timestamp, width: usize, height: usize) -> Vec<Line<'static>> {
    let mut all = Vec::new();
    // The daemon of an earlier release reports only problems.
    if status.causes.is_none() {
        all.extend(status.problems.iter().map(|problem| (None, problem)));
    }
    for (node, problems) in status.problems_elsewhere() {
        for problem in problems {
            all.push((Some(node), problem));
        }
    }

    let problem_lines = |(node, problem): &(Option<&str>, &Finding)| {
        let node = node.map_or_default(|node| format!(" on {node}"));
        let text = format!("{}{node}  {}  {}", problem.object, short_age(now, problem.since), problem.what);
        paragraph(&text, width, style(problem.severity.level()))
    };
    let causes = status.causes.as_deref().unwrap_or_default();
    let cause_lines = causes.iter().map(|cause| {
        let title = format!("{} (began {} ago)", cause.title, short_age(now, cause.since));
        let mut lines = paragraph(&title, width, style(cause.level()));
        lines.extend(indented(&plain(&cause.effect), width));
        lines
    });
    let shown = first_paragraphs(cause_lines.chain(all.iter().map(problem_lines)).take(MAX_PROBLEMS), height);
    let more = causes.len() + status.causes_omitted.unwrap_or_default() + all.len() - shown.len();
    let mut lines = shown.concat();
    if more > 0 {
        lines.push(Line::from(format!("and {more} more")));
    }
    lines
}

fn event_lines(event: &Event, width: usize) -> Vec<Line<'static>> {
    let text = format!("{}  {}  {}", event.at.strftime("%T"), event.object, event.what);
    paragraph(&text, width, Style::new().dim())
}

/// Takes the first paragraph, and as many of the next ones as fit wholly into `height` lines.
fn first_paragraphs<'a>(all: impl Iterator<Item = Vec<Line<'a>>>, height: usize) -> Vec<Vec<Line<'a>>> {
    let mut paragraphs = Vec::new();
    let mut used = 0;
    for lines in all {
        used += lines.len();
        if used > height && !paragraphs.is_empty() {
            break;
        }
        paragraphs.push(lines);
    }
    paragraphs
}

fn paragraph(text: &str, width: usize, style: Style) -> Vec<Line<'static>> {
    text::wrap(&plain(text), width).into_iter().map(|line| Line::styled(line, style)).collect()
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
