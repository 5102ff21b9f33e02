//! What a load has experienced.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fmt, io};

/// A request over a new connection.
#[derive(Debug)]
pub struct Request {
    pub began: Instant,
    pub ended: Instant,
    /// The name of the realserver.
    pub answer: io::Result<String>,
}

pub struct Report {
    /// In the order of their ends.
    pub requests: Vec<Request>,
    /// Each lost session, with the reason.
    pub lost: Vec<String>,
    pub session_answers: usize,
    pub longest_session_gap: Duration,
}

impl Report {
    pub fn failures(&self) -> impl Iterator<Item = &Request> {
        self.requests.iter().filter(|request| request.answer.is_err())
    }

    pub fn failed(&self) -> usize {
        self.failures().count()
    }

    pub fn answered(&self) -> usize {
        self.requests.len() - self.failed()
    }

    /// The longest time in which no new connection got an answer.
    pub fn longest_gap(&self) -> Duration {
        longest_gap(&self.requests)
    }

    /// Panics if a request has failed, a session is lost, or nothing was answered at all.
    #[track_caller]
    pub fn assert_no_failures(&self) {
        assert!(self.failed() == 0 && self.lost.is_empty(), "{self}");
        assert!(self.answered() + self.session_answers > 0, "the client has sent nothing");
    }
}

/// An outage before the first answer or after the last answer is a gap too.
pub(super) fn longest_gap(requests: &[Request]) -> Duration {
    let Some(mut since) = requests.iter().map(|request| request.began).min() else { return Duration::ZERO };
    let mut longest = Duration::ZERO;
    for request in requests {
        if request.answer.is_ok() {
            longest = longest.max(request.ended - since);
            since = request.ended;
        } else if request.began >= since {
            longest = longest.max(request.ended - since);
        }
    }
    longest
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut errors: BTreeMap<String, usize> = BTreeMap::new();
        for error in self.requests.iter().filter_map(|request| request.answer.as_ref().err()) {
            *errors.entry(error.to_string()).or_default() += 1;
        }
        write!(f, "{} of {} requests failed {errors:?}, ", self.failed(), self.requests.len())?;
        write!(f, "longest gap {:.1?}; ", self.longest_gap())?;
        write!(f, "lost connections {:?}, longest gap {:.1?}", self.lost, self.longest_session_gap)
    }
}
