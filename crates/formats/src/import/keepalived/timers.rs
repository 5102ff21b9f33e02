//! Converts the time for which VRRP waits for a silent master, and the delay at a start, to the timers of `[cluster]`.
//!
//! VRRP's default becomes lvsd's default. Any other time was chosen for the network, and is kept.

use std::time::Duration;

use failover::cib::Time;

use super::syntax::seconds;
use super::vocabulary::REPLACES_VRRP;
use super::{Director, instance};
use crate::import::directive::Directive;
use crate::import::draft::Draft;

/// The defaults of `advert_int` and `down_timer_adverts`, and their product.
const VRRP_INTERVAL: Duration = Duration::from_secs(1);
const VRRP_ADVERTS: u32 = 3;
const VRRP_DOWN_INTERVAL: Duration = VRRP_INTERVAL.saturating_mul(VRRP_ADVERTS);

/// The defaults of `lvsd.toml`. `initdead` is also at least twice `deadtime`.
const DEADTIME: Duration = Duration::from_secs(1);
const INITDEAD: Duration = Duration::from_secs(5);
const DAMPEN: Duration = Duration::from_secs(2);
const HEARTBEATS_PER_DEADTIME: u32 = 5;

/// The limits of `deadtime`. The lower one has five of the shortest `keepalive`.
const MIN_DEADTIME: Duration = Duration::from_millis(50);
const MAX_DEADTIME: Duration = Duration::from_secs(60);

/// How long an instance waits for its master, without VRRP's skew of less than one interval.
struct DownTimer<'a> {
    instance: &'a Directive,
    /// The lines that set this time.
    lines: Vec<&'a Directive>,
    time: Duration,
}

impl DownTimer<'_> {
    fn deadtime(&self) -> Duration {
        if self.time == VRRP_DOWN_INTERVAL { DEADTIME } else { self.time.clamp(MIN_DEADTIME, MAX_DEADTIME) }
    }
}

/// Sets the timers of a cluster. They apply to all VIPs, so the slowest instance decides.
pub(super) fn read(directors: &[Director], draft: &mut Draft) {
    let mut timers = Vec::new();
    for director in directors {
        let instances = director.tree.iter().filter(|line| line.name() == "vrrp_instance");
        timers.extend(instances.map(|instance| down_timer(instance, director)));
    }
    let names = ["vrrp_startup_delay", "vrrp_delay_after_boot"];
    let delays = directors.iter().flat_map(|director| names.map(|name| director.global(name))).flatten();
    if !draft.is_cluster() {
        for line in timers.iter().flat_map(|timer| timer.lines.iter().copied()).chain(delays) {
            line.excuse("A single director always has its VIPs");
        }
        return;
    }

    let deadtime = timers.iter().map(DownTimer::deadtime).max().unwrap_or(DEADTIME);
    if deadtime < DEADTIME {
        draft.cluster.set("keepalive", deadtime / HEARTBEATS_PER_DEADTIME);
    }
    draft.cluster.set_unless_default("deadtime", deadtime, &DEADTIME);
    // Otherwise a ping host would move VIPs before a node counts as dead.
    draft.dampen = (deadtime >= DAMPEN).then_some(deadtime * 2);
    for timer in &timers {
        note_deadtime(timer, deadtime);
    }

    let default_initdead = INITDEAD.max(deadtime * 2);
    let delays: Vec<_> = delays.filter_map(|line| Some((line, seconds(line)?))).collect();
    let initdead = delays.iter().map(|(_, delay)| *delay + deadtime).fold(default_initdead, Duration::max);
    draft.cluster.set_unless_default("initdead", initdead, &default_initdead);
    for (line, _) in delays {
        line.inform(format!(
            "`initdead` in [cluster] is {}: a director that starts waits this long for the others, but no longer once it hears them",
            Time(initdead)
        ));
    }
}

fn down_timer<'a>(instance: &'a Directive, director: &'a Director) -> DownTimer<'a> {
    let interval_line = instance.block.find("advert_int");
    let interval = interval_line.and_then(|line| interval(line, instance::is_version_3(instance, director)));

    let general_line = director.global("vrrp_down_timer_adverts");
    let mut count_line = instance.block.find("down_timer_adverts");
    if let Some(overridden) = general_line.filter(|_| count_line.is_some()) {
        overridden.mark_read(1);
    }
    count_line = count_line.or(general_line);
    if let Some(line) = count_line.take_if(|_| instance::is_strict(instance, director)) {
        line.excuse(instance::IN_STRICT_MODE);
    }
    let count = count_line.and_then(Directive::number).unwrap_or(VRRP_ADVERTS);

    let lines = interval_line.into_iter().chain(count_line).collect();
    DownTimer { instance, lines, time: interval.unwrap_or(VRRP_INTERVAL) * count }
}

/// Reads `advert_int`. keepalived rounds it to the unit of the advertisements.
fn interval(line: &Directive, is_version_3: bool) -> Option<Duration> {
    let (version, unit) = if is_version_3 { (3, 10) } else { (2, 1000) };
    let written = seconds(line)?;
    let milliseconds = u64::try_from(written.as_millis()).ok()?;
    let units = (milliseconds + unit / 2) / unit;
    let rounded = Duration::from_millis(units.max(1) * unit);
    if rounded != written {
        line.inform(format!("with VRRP version {version}, keepalived rounded this to {}", Time(rounded)));
    }
    Some(rounded)
}

fn note_deadtime(timer: &DownTimer<'_>, deadtime: Duration) {
    let before = Time(timer.time);
    let now = Time(deadtime);
    if deadtime > timer.time.max(MIN_DEADTIME) {
        timer.instance.note(format!(
            "it replaced a dead master after {before}, but all VIPs now wait for {now} because of another instance: check `deadtime` \
             in [cluster]"
        ));
    }
    for line in &timer.lines {
        if timer.time == VRRP_DOWN_INTERVAL {
            line.excuse(REPLACES_VRRP);
        } else {
            line.inform(format!(
                "keepalived replaced a dead master after {before}, and `deadtime` in [cluster] is {now}; its default is one second"
            ));
        }
    }
}
