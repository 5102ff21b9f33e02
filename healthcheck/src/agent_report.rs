//! The weight and state that a realserver reports about itself, in the protocol of HAProxy's agent check.

use std::fmt;

use crate::Override;

/// The highest weight to which an agent can raise a realserver. The kernel's schedulers multiply weights by connection counts.
const MAX_WEIGHT: u32 = 65_535;

/// The weight that a realserver wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Share {
    /// A percentage of the realserver's configured weight.
    Percent(u32),
    /// An absolute weight that replaces the configured weight.
    Weight(u32),
}

/// One reply of a realserver's agent (HAProxy's agent check). A field is `None` if the reply does not mention it, and the previous value
/// then stays in effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// The weight that a realserver's agent requests: `75%`, `weight:75%` or `weight:10`.
    pub share: Option<Share>,
    /// The administrative state that a realserver's agent requests: `ready`, `drain` or `maint`.
    pub state: Option<State>,
    /// The health that a realserver's agent reports: true for `up`, false for `down`, `fail`, `failed` and `stopped`.
    pub is_up: Option<bool>,
}

/// Whether a realserver wants connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The realserver accepts new connections.
    #[default]
    Ready,
    /// The realserver wants no new connections.
    Drain,
    /// The realserver wants no new connections, and counts as disabled.
    Maintenance,
}

impl Reply {
    /// Parses the first line of an agent's reply. Unknown words, and a description after `#`, are ignored.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let line = text.split(['\r', '\n', '#']).next().unwrap_or_default().to_ascii_lowercase();
        let mut reply = Self::default();
        for word in line.split([' ', '\t', ',']) {
            match word {
                "ready" => reply.state = Some(State::Ready),
                "drain" => reply.state = Some(State::Drain),
                "maint" => reply.state = Some(State::Maintenance),
                "up" => reply.is_up = Some(true),
                "down" | "fail" | "failed" | "stopped" => reply.is_up = Some(false),
                _ => {
                    let value = word.strip_prefix("weight:");
                    let percent =
                        value.unwrap_or(word).strip_suffix('%').and_then(number).map(Share::Percent);
                    let weight = || value.and_then(number).map(Share::Weight);
                    reply.share = percent.or_else(weight).or(reply.share);
                }
            }
        }
        reply
    }

    /// Parses the output of a monitor program like an agent's reply, except that a leading bare number is also taken as a weight.
    #[must_use]
    pub fn parse_output(text: &str) -> Self {
        let reply = Self::parse(text);
        let weight = text.split_whitespace().next().and_then(number).map(Share::Weight);
        Self { share: weight.or(reply.share), ..reply }
    }
}

/// Parses a weight or percentage. A fraction is rounded up, so that only 0 stops new connections.
fn number(text: &str) -> Option<u32> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number =
        !whole.is_empty() && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    let has_fraction = fraction.bytes().any(|digit| digit != b'0');
    is_number.then(|| whole.parse().unwrap_or(u32::MAX).saturating_add(has_fraction.into()))
}

/// The weight and state that follow from all replies of a realserver's agent so far. Displays as a single reply with the same effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AgentReport {
    share: Option<Share>,
    state: State,
    is_down: bool,
    /// Whether the agent on the realserver has stopped answering its agent check.
    is_silent: bool,
}

impl AgentReport {
    /// The report of a realserver's agent that has stopped replying: the configuration and the other checks alone decide.
    pub const SILENCE: Self = Self { share: None, state: State::Ready, is_down: false, is_silent: true };

    /// Returns the weight and state that a realserver's agent has reported, updated with the fields that `reply` mentions.
    #[must_use]
    pub fn after(self, reply: Reply) -> Self {
        Self {
            share: reply.share.or(self.share),
            state: reply.state.unwrap_or(self.state),
            is_down: reply.is_up.map_or(self.is_down, |is_up| !is_up),
            is_silent: false,
        }
    }

    /// Combines what two agents or monitor programs report about a realserver, taking the more cautious value of each field. A percentage
    /// wins over an absolute weight.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            share: self.share.into_iter().chain(other.share).min(),
            state: self.state.max(other.state),
            is_down: self.is_down || other.is_down,
            is_silent: self.is_silent || other.is_silent,
        }
    }

    /// Whether the realserver has reported a failure.
    #[must_use]
    pub const fn is_down(self) -> bool {
        self.is_down
    }

    /// Applies the weight or percentage that an agent has reported to the configured weight. A realserver configured with weight 0 stays
    /// quiesced.
    #[must_use]
    pub fn weight(self, configured: u32) -> u32 {
        if configured == 0 {
            return 0;
        }
        let wanted = match self.share {
            None => return configured,
            Some(Share::Percent(percent)) => (u64::from(configured) * u64::from(percent)).div_ceil(100),
            Some(Share::Weight(weight)) => weight.into(),
        };
        u32::try_from(wanted).unwrap_or(u32::MAX).min(MAX_WEIGHT.max(configured))
    }

    /// The override for a `drain` or `maint` that the realserver has requested.
    #[must_use]
    pub const fn as_override(self) -> Option<Override> {
        match self.state {
            State::Ready => None,
            State::Drain => Some(Override::Drain),
            State::Maintenance => Some(Override::Maintenance),
        }
    }
}

impl fmt::Display for AgentReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let share = self.share.map(|share| match share {
            Share::Percent(percent) => format!("{percent}%"),
            Share::Weight(weight) => format!("weight:{weight}"),
        });
        let flags = [
            ("drain", self.state == State::Drain),
            ("maint", self.state == State::Maintenance),
            ("down", self.is_down),
            ("nothing: its agent does not answer", self.is_silent),
        ];
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(word, _)| word);
        let words: Vec<_> = share.as_deref().into_iter().chain(flags).collect();
        if words.is_empty() { f.write_str("ready") } else { f.write_str(&words.join(" ")) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn answers_change_what_they_mention() {
        // (answers, the advice, the weight instead of 10)
        let table: [(&[&str], _, _); 15] = [
            (&["weight:50%\n"], "50%", 5),
            (&["weight:7", "Weight:0%"], "0%", 0),
            (&["weight:% weight: weight:-5% weight:weight:5"], "ready", 10),
            (&["75%\n"], "75%", 8),
            (&["UP, 200%\r\n"], "200%", 20),
            (&["50%", "drain"], "50% drain", 5),
            (&["maint", "50%", "up"], "50% maint", 5),
            (&["drain", "ready 0%"], "0%", 0),
            (&["0.2%"], "1%", 1),
            (&["weight:7 maxconn:30"], "weight:7", 7),
            (&["down#drain 5%", ""], "down", 10),
            (&["stopped", "up"], "ready", 10),
            (&["ready\ndrain"], "ready", 10),
            (&["-5% % x% 1e3% 12"], "ready", 10),
            (&["99999999999999999999%"], "4294967295%", MAX_WEIGHT),
        ];
        for (answers, text, weight) in table {
            let agent_report =
                answers.iter().map(|it| Reply::parse(it)).fold(AgentReport::SILENCE, AgentReport::after);
            assert_eq!(
                (agent_report.to_string().as_str(), agent_report.weight(10)),
                (text, weight),
                "{answers:?}"
            );
            assert_eq!(AgentReport::default().after(Reply::parse(text)), agent_report);
            assert_eq!(agent_report.weight(0), 0);
        }
    }

    /// Words of agents, damaged numbers, and any other text within a line.
    const WORD: &str =
        "(?i:ready|drain|maint|up|down|fail|stopped)|(weight:)?[0-9]{0,12}(\\.[0-9]{0,3})?%?|[^\r\n#]{0,8}";

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(1000) })]

        #[test]
        fn a_line_has_the_effect_of_its_words(
            words in prop::collection::vec(WORD, 0..8),
            separator in "[ \t,]{1,2}",
            rest in "([\r\n#] (down|maint|1%) (?s:.){0,8})?",
            configured in prop_oneof![0..300_u32, any::<u32>()],
        ) {
            let line = words.join(&separator) + &rest;
            let of_words = words.iter().map(|word| Reply::parse(word)).fold(AgentReport::default(), AgentReport::after);
            prop_assert_eq!(AgentReport::default().after(Reply::parse(&line)), of_words);
            for agent_report in [of_words, AgentReport::default().after(Reply::parse_output(&line))] {
                // A restart reads this text.
                prop_assert_eq!(AgentReport::default().after(Reply::parse(&agent_report.to_string())), agent_report);
                let wants_none = matches!(agent_report.share, Some(Share::Percent(0) | Share::Weight(0)));
                prop_assert_eq!(agent_report.weight(configured) == 0, configured == 0 || wants_none);
                prop_assert!(agent_report.weight(configured) <= configured.max(MAX_WEIGHT));
            }
        }
    }
}
