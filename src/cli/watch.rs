//! `lvsd status --watch` on a terminal: a view that the keyboard controls.

mod screen;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use anyhow::Context;
use jiff::Timestamp;
use lvsd::api::EventQuery;
use lvsd::status::Status;
use lvsd::support::events::Event;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event as Input};
use tokio::signal::unix::{SignalKind, signal};

use super::client::{self, TIMEOUT, within};

use screen::Screen;

/// The interval of `lvsd status --watch`, also without a terminal.
pub(super) const REFRESH: Duration = Duration::from_secs(1);
/// The timeout for polling the keyboard, which bounds the delay until a new status is drawn.
const TICK: Duration = Duration::from_millis(100);

/// The status and events from one poll of the daemon.
struct Answer {
    status: Status,
    /// Recent events, newest first.
    events: Vec<Event>,
}

pub(super) fn watch(socket: &Path) -> anyhow::Result<ExitCode> {
    let answers = poll(socket.to_owned());
    let is_terminated = Arc::new(AtomicBool::default());
    let flag = Arc::clone(&is_terminated);
    thread::spawn(move || wait_for_sigterm(&flag));
    let mut terminal = ratatui::try_init().context("cannot set up the terminal")?;
    let result = show(&mut terminal, &answers, &is_terminated);
    ratatui::restore();
    result?;
    // What a shell reports for a process that SIGTERM has ended.
    let status = if is_terminated.load(Ordering::Relaxed) { 128 + 15 } else { 0 };
    Ok(ExitCode::from(status))
}

fn wait_for_sigterm(is_terminated: &AtomicBool) {
    let signal = client::block_on(async { Ok(signal(SignalKind::terminate())?.recv().await) });
    is_terminated.store(signal.is_ok(), Ordering::Relaxed);
}

/// Polls the daemon from a separate thread, so that a slow response does not block the keyboard.
fn poll(socket: PathBuf) -> Receiver<anyhow::Result<Answer>> {
    let (sender, answers) = sync_channel(1);
    thread::spawn(move || {
        while sender.send(ask(&socket)).is_ok() {
            thread::sleep(REFRESH);
        }
    });
    answers
}

fn ask(socket: &Path) -> anyhow::Result<Answer> {
    client::converse(socket, async |daemon| {
        let answers = async {
            let status = daemon.get("/v1/status", &()).await?;
            let mut events: Vec<Event> = daemon.get("/v1/events", &EventQuery::default()).await?;
            events.reverse();
            Ok(Answer { status, events })
        };
        within(TIMEOUT, answers).await
    })
}

fn show(
    terminal: &mut DefaultTerminal,
    answers: &Receiver<anyhow::Result<Answer>>,
    is_terminated: &AtomicBool,
) -> io::Result<()> {
    let mut screen = Screen::default();
    let mut has_changed = true;
    while !is_terminated.load(Ordering::Relaxed) {
        for answer in answers.try_iter() {
            screen.on_answer(answer);
            has_changed = true;
        }
        if has_changed {
            terminal.draw(|frame| screen.draw(frame, Timestamp::now()))?;
        }

        let has_input = event::poll(TICK)?;
        // Any input needs a new frame, also a resize of the terminal.
        has_changed = has_input;
        if !has_input {
            continue;
        }
        let Input::Key(key) = event::read()? else { continue };
        let flow = screen.on_key(key);
        if flow.is_break() {
            break;
        }
    }
    Ok(())
}
