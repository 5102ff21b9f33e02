//! Installs the table without the statements that a kernel refuses, since one such statement fails the whole transaction.
//!
//! A failure of `nft` does not tell whether the kernel lacks something, or has failed only this time. So lvsd keeps trying to add what is
//! missing. An attempt that fails leaves the table alone.

use std::time::{Duration, Instant};

use support::pacer::Pacer;

use super::Error;
use crate::nat::rules::Action;
use crate::nat::timeouts::{self, Timeouts};

/// The pause before another attempt to add refused statements. With a large table, an attempt takes seconds.
const RETRY_PACER: Pacer = Pacer::new(100).at_least(Duration::from_secs(60));

/// The optional statements that a script uses.
#[derive(Clone, Debug, Default)]
pub(in crate::nat) struct Capabilities {
    /// They need `CONFIG_NF_CONNTRACK_TIMEOUT`.
    pub(in crate::nat) timeouts: Option<Timeouts>,
    /// The log of FTP transfers needs modules that the kernel may be unable to load.
    pub(in crate::nat) has_log: bool,
}

impl Capabilities {
    /// The choices that remain if the kernel refuses these capabilities, with the best one first.
    fn fallbacks(&self) -> Vec<Self> {
        let mut fallbacks = Vec::new();
        if self.has_log {
            fallbacks.push(Self { timeouts: self.timeouts.clone(), has_log: false });
        }
        if self.timeouts.is_some() {
            fallbacks.push(Self { timeouts: None, has_log: self.has_log });
        }
        if self.has_log && self.timeouts.is_some() {
            fallbacks.push(Self::default());
        }
        fallbacks
    }
}

/// The optional statements that the table in the kernel uses.
#[derive(Clone, Debug, Default)]
pub(super) struct InUse {
    /// The name of the table's timeouts.
    timeouts: Option<String>,
    has_log: bool,
    /// The time of the next attempt, while the table lacks something that `nft` has refused.
    retry_at: Option<Instant>,
}

impl InUse {
    /// Learns the statements from the output of `nft list table`.
    pub(super) fn read(&mut self, listing: &str) {
        self.timeouts = listing.lines().find_map(timeouts::defined_in).map(str::to_owned);
        self.has_log = listing.contains(&Action::LogTransfer.text());
    }

    fn equals(&self, capabilities: &Capabilities) -> bool {
        let timeouts = capabilities.timeouts.as_ref().map(|timeouts| &timeouts.name);
        self.timeouts.as_ref() == timeouts && self.has_log == capabilities.has_log
    }

    /// Whether the table differs from `wanted`, and an attempt to change that is due.
    pub(super) fn is_outdated(&self, wanted: &Capabilities, now: Instant) -> bool {
        !self.equals(wanted) && self.retry_at.is_none_or(|retry_at| retry_at <= now)
    }

    /// Calls `load` with fewer and fewer of the `wanted` capabilities, until `nft` accepts the script.
    pub(super) fn replace(
        &mut self,
        wanted: &Capabilities,
        mut load: impl FnMut(&Capabilities) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let start = Instant::now();
        let mut fallbacks = wanted.fallbacks().into_iter();
        let mut attempt = wanted.clone();
        let mut log_refusal = None;
        let mut timeouts_refusal = None;
        while let Err(error) = load(&attempt) {
            let Error::Failed(message) = &error else { return Err(error) };
            let Some(fallback) = fallbacks.next() else { return Err(error) };
            if attempt.has_log {
                log_refusal = Some(message.clone());
            }
            if attempt.timeouts.is_some() {
                timeouts_refusal = Some(message.clone());
            }
            attempt = fallback;
        }

        let is_repetition = self.retry_at.is_some() && self.equals(&attempt);
        if !is_repetition {
            warn_of_refusals(&attempt, log_refusal, timeouts_refusal);
        }
        self.timeouts = attempt.timeouts.map(|timeouts| timeouts.name);
        self.has_log = attempt.has_log;
        let pause = RETRY_PACER.pause_after(start.elapsed());
        self.retry_at = if self.equals(wanted) { None } else { Some(Instant::now() + pause) };
        Ok(())
    }

    /// Like `replace`, for a table that already has the right rules. That table stays if `nft` accepts no better one, because each
    /// replacement returns the open connections to the host's timeouts.
    pub(super) fn improve(
        &mut self,
        wanted: &Capabilities,
        mut load: impl FnMut(&Capabilities) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let start = Instant::now();
        let present = self.clone();
        let result = self.replace(wanted, |attempt| {
            if present.equals(attempt) {
                return Ok(());
            }
            if present.has_log && wanted.has_log && !attempt.has_log {
                return Err(Error::Failed("the table would lose its log".to_owned()));
            }
            load(attempt)
        });

        // The rules work without the refused statements, so a retry that hangs or cannot start is no fault.
        if let Err(error) = &result
            && present.retry_at.is_some()
        {
            tracing::debug!(%error, "the refused statements of the NAT rules are still missing");
            self.retry_at = Some(Instant::now() + RETRY_PACER.pause_after(start.elapsed()));
            return Ok(());
        }
        result
    }
}

/// Logs what the `accepted` script lacks, each with the message of the last failed script that had it.
fn warn_of_refusals(accepted: &Capabilities, log_refusal: Option<String>, timeouts_refusal: Option<String>) {
    if !accepted.has_log
        && let Some(message) = log_refusal
    {
        tracing::warn!(
            "new FTP transfers are not logged; load the modules nft_log and nfnetlink_log at boot: nft: {message}"
        );
    }
    if accepted.timeouts.is_none()
        && let Some(message) = timeouts_refusal
    {
        tracing::warn!("closed connections keep their source ports for the host's timeout: nft: {message}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATER: Duration = Duration::from_secs(3600);

    fn refusal() -> Result<(), Error> {
        Err(Error::Failed("no".to_owned()))
    }

    #[test]
    fn a_transient_failure_switches_nothing_off_for_good() {
        let wanted = &Capabilities { timeouts: Timeouts::new(|_| Some(120)), has_log: true };
        for failures in 1..=3 {
            let mut in_use = InUse::default();
            let mut results = std::iter::repeat_with(refusal).take(failures);
            in_use.replace(wanted, |_| results.next().unwrap_or(Ok(()))).unwrap();
            assert!(!in_use.equals(wanted));
            assert!(!in_use.is_outdated(wanted, Instant::now()));
            assert!(in_use.is_outdated(wanted, Instant::now() + LATER));

            in_use.improve(wanted, |_| Ok(())).unwrap();
            assert!(in_use.equals(wanted), "after {failures} failures");
            assert!(!in_use.is_outdated(wanted, Instant::now() + LATER));
        }
    }

    #[test]
    fn a_lasting_refusal_costs_only_that_statement_and_replaces_no_table() {
        let wanted = &Capabilities { timeouts: Timeouts::new(|_| Some(120)), has_log: true };
        let mut tables = 0;
        let mut kernel_without_timeouts = |attempt: &Capabilities| {
            if attempt.timeouts.is_some() {
                return refusal();
            }
            tables += 1;
            Ok(())
        };
        let mut in_use = InUse::default();
        in_use.replace(wanted, &mut kernel_without_timeouts).unwrap();
        in_use.improve(wanted, &mut kernel_without_timeouts).unwrap();
        assert!(in_use.equals(&Capabilities { timeouts: None, has_log: true }));
        assert!(!in_use.is_outdated(wanted, Instant::now()));
        assert_eq!(tables, 1);
    }

    #[test]
    fn a_failed_retry_is_no_error_and_removes_nothing() {
        let wanted = &Capabilities { timeouts: Timeouts::new(|_| Some(120)), has_log: true };
        let only_log = &Capabilities { timeouts: None, has_log: true };
        let mut in_use = InUse { timeouts: None, has_log: true, retry_at: Some(Instant::now()) };
        in_use.improve(wanted, |_| Err(Error::Timeout(LATER))).unwrap();
        assert!(!in_use.is_outdated(wanted, Instant::now()));

        in_use.improve(wanted, |attempt| if attempt.has_log { refusal() } else { Ok(()) }).unwrap();
        assert!(in_use.equals(only_log));
    }

    #[test]
    fn a_new_daemon_adds_the_log_that_the_last_one_has_left_out() {
        let wanted = &Capabilities { timeouts: None, has_log: true };
        let mut in_use = InUse::default();
        in_use.read("ct state related meta l4proto tcp accept");
        assert!(in_use.is_outdated(wanted, Instant::now()));
        in_use.read("ct state related meta l4proto tcp log group 27766");
        assert!(!in_use.is_outdated(wanted, Instant::now()));
    }

    #[test]
    fn a_timeout_and_the_refusal_of_the_plain_table_are_errors() {
        let wanted = &Capabilities { timeouts: None, has_log: true };
        let mut in_use = InUse::default();
        assert!(matches!(in_use.replace(wanted, |_| refusal()), Err(Error::Failed(_))));
        let slow_log =
            |attempt: &Capabilities| if attempt.has_log { Err(Error::Timeout(LATER)) } else { Ok(()) };
        assert!(matches!(in_use.replace(wanted, slow_log), Err(Error::Timeout(_))));
    }
}
