//! What the screen shows, and how keys change it.

#[cfg(test)]
mod tests;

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
use lvsd::status::{Finding, Status, text};
use lvsd::support::events::Event;
use lvsd::support::format::{age, instant, rate, short_age, truncated};
use ratatui::Frame;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Row, Table, Wrap};

use super::Answer;

/// The characters of a sparkline, from empty to full.
const BARS: [char; 9] =
    [' ', '\u{2581}', '\u{2582}', '\u{2583}', '\u{2584}', '\u{2585}', '\u{2586}', '\u{2587}', '\u{2588}'];
/// The number of samples in a load sparkline.
const CHART: usize = 30;
const MAX_PROBLEMS: usize = 5;
const MAX_EVENTS: usize = 4;
/// An overview with fewer lines leaves the events out.
const MIN_HEIGHT_FOR_EVENTS: u16 = 24;
/// The maximum widths of the columns before the sparkline: name, state, since and load.
const MAX_WIDTHS: [usize; 4] = [36, 24, 9, 7];
/// The sparkline grows only into the width beyond this many columns.
const TEXT_WIDTH: usize = 90;
/// The number of samples in the narrowest sparkline.
const MIN_CHART: usize = 8;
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
    explanation: Option<OpenExplanation>,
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
            let total: f64 =
                status.services.iter().map(|service| service.total().connections_per_second).sum();
            head.push_span(format!("  {} connections/s  {}", rate(total), instant(status.generated_at)));
            if now.duration_since(status.generated_at) > MAX_AGE {
                head.push_span(Span::from(format!(" ({} ago)", age(now, status.generated_at))).red());
            }
        }
        head
    }

    fn foot(&self) -> Line<'_> {
        if self.is_filter_edited {
            return Line::from(format!("filter: {}\u{2588}", plain(&self.filter)));
        }
        match &self.error {
            Some(error) => Line::from(plain(error)).red(),
            None if self.explanation.is_some() => Line::from(EXPLANATION_KEYS).dim(),
            None if self.filter.is_empty() => Line::from(KEYS).dim(),
            None => Line::from(format!("{KEYS}   Esc show all, not only {:?}", plain(&self.filter))).dim(),
        }
    }

    fn draw_overview(&self, frame: &mut Frame<'_>, status: &Status, area: Rect, now: Timestamp) {
        let headline = Headline::of(status, now);
        let mut problems = problems(status, now);
        problems.insert(0, Line::styled(plain(&headline.clients), style(headline.level)));
        let events = self.events.iter().take(MAX_EVENTS).map(event_line);
        let events: Vec<Line<'_>> =
            if area.height < MIN_HEIGHT_FOR_EVENTS { Vec::new() } else { events.collect() };
        // A section with lines also gets an empty line.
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
        // The titles take one line. The selected row stays in the middle, except near the ends of the list.
        let height = usize::from(area.height).saturating_sub(1);
        let max_first = self.objects.len().saturating_sub(height);
        let first = self.selected.saturating_sub(height / 2).min(max_first);
        let chart_width = usize::from(area.width).saturating_sub(TEXT_WIDTH).clamp(MIN_CHART, CHART);

        let titles = ["", "state", "since", "load", "", "reason"].map(Line::from);
        let mut widths = titles.each_ref().map(Line::width);
        let mut rows = Vec::new();
        for (index, object) in self.objects.iter().enumerate().skip(first).take(height) {
            let Some(cells) = self.cells(status, object, chart_width, now) else { continue };
            for (width, cell) in widths.iter_mut().zip(&cells) {
                *width = cell.width().max(*width);
            }
            let row = Row::new(cells);
            rows.push(if index == self.selected { row.reversed() } else { row });
        }

        let fixed = |width: usize| Constraint::Length(u16::try_from(width).unwrap_or(u16::MAX));
        let mut columns = Vec::new();
        for (width, max) in widths.into_iter().zip(MAX_WIDTHS) {
            columns.push(fixed(width.min(max)));
        }
        columns.push(fixed(chart_width));
        // The last column, the reason for a row's state, gets the remaining width.
        columns.push(Constraint::Fill(1));
        Table::new(rows, columns).header(Row::new(titles).dim())
    }

    fn cells(
        &self,
        status: &Status,
        object: &Subject,
        chart_width: usize,
        now: Timestamp,
    ) -> Option<[Line<'static>; 6]> {
        let explanation = status.explain(object, now)?;
        let loads = self.charts.get(object);
        let load = loads.and_then(|loads| loads.back()).map(|load| rate(*load));
        let chart = loads.map(|loads| sparkline(loads, chart_width));
        let age = explanation.since.map_or_default(|since| short_age(now, since));
        Some([
            Line::from(self.title(object)),
            Line::styled(plain(&explanation.state), style(explanation.level)),
            Line::from(age).right_aligned(),
            Line::from(load.unwrap_or_default()).right_aligned(),
            Line::from(chart.unwrap_or_default()),
            Line::from(plain(&explanation.reason)),
        ])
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
    let mut entries = Vec::new();
    let mut add = |kind, name: &str, state: &str, load| {
        let object = Subject { kind, name: name.to_owned() };
        entries.push(Entry { object, state: state.to_owned(), load });
    };

    if let Some(cluster) = &status.cluster {
        for node in &cluster.nodes {
            let load = node.traffic.connections_per_second;
            add(SubjectKind::Node, &node.name, cluster.state_of(node), Some(load));
        }
    }
    for vip in &status.vips {
        let (_, location) = vip.location();
        add(SubjectKind::Vip, &vip.name, &location, None);
    }
    for vip in &status.routed_vips {
        add(SubjectKind::Vip, &vip.name, vip.state.into_str(), None);
    }

    let deliveries = Deliveries::new(status);
    for service in status.services_by_state() {
        let load = service.total().connections_per_second;
        let state = deliveries.shown(service).state;
        add(SubjectKind::Service, &service.name, state, Some(load));
        for realserver in service.realservers_by_level() {
            let name = realserver_name(&service.name, &realserver.name);
            let load = f64::from(realserver.active_everywhere);
            add(SubjectKind::Realserver, &name, realserver.state.into_str(), Some(load));
        }
    }
    entries
}

/// The causes that this director reports, followed by the problems that only other directors report.
fn problems(status: &Status, now: Timestamp) -> Vec<Line<'_>> {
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

    let line = |(node, problem): &(Option<&str>, &Finding)| {
        let node = node.map_or_default(|node| format!(" on {}", plain(node)));
        Line::from(vec![
            Span::styled(plain(&problem.object.to_string()) + &node, style(problem.severity.level())),
            Span::from(format!("  {}  {}", short_age(now, problem.since), plain(&problem.what))),
        ])
    };
    let causes = status.causes.as_deref().unwrap_or_default();
    let cause_lines = causes.iter().map(|cause| {
        Line::from(vec![
            Span::styled(plain(&cause.title), style(cause.level())),
            Span::from(format!("  {}  {}", short_age(now, cause.since), plain(&cause.effect))),
        ])
    });
    let mut lines: Vec<Line<'_>> = cause_lines.chain(all.iter().map(line)).take(MAX_PROBLEMS).collect();
    let more = causes.len() + status.causes_omitted.unwrap_or_default() + all.len() - lines.len();
    if more > 0 {
        lines.push(Line::from(format!("and {more} more")));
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
