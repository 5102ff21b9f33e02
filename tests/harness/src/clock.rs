//! The guest's real-time clock.

use std::process::Command;

/// Changes the clock until dropped.
pub struct ClockStep(i64);

impl ClockStep {
    pub fn by(seconds: i64) -> Self {
        step(seconds);
        Self(seconds)
    }
}

impl Drop for ClockStep {
    fn drop(&mut self) {
        step(-self.0);
    }
}

fn step(seconds: i64) {
    let sign = if seconds < 0 { "-" } else { "+" };
    let when = format!("now {sign} {} seconds", seconds.abs());
    let stepped = Command::new("date").args(["-s", &when]).output().expect("date can be started");
    assert!(stepped.status.success(), "{stepped:?}");
}
