//! The list of realservers in the form that acts on several.

use super::fields::{Fields, MAX_REALSERVERS};
use crate::status::history::realserver_name;
use crate::status::{Realserver, Status};

pub(super) struct Candidate<'a> {
    /// `SERVICE/NAME`.
    pub(super) name: String,
    /// `None` if there is no such realserver. It stays in the list, so that the selection does not shrink unnoticed.
    pub(super) realserver: Option<&'a Realserver>,
    pub(super) is_selected: bool,
}

pub(super) struct Selection<'a> {
    pub(super) candidates: Vec<Candidate<'a>>,
    /// The number of candidates for which the form has no room.
    pub(super) omitted: usize,
}

impl<'a> Selection<'a> {
    pub(super) fn new(status: &'a Status, fields: &Fields) -> Self {
        let mut unknown = fields.names.clone();
        let mut candidates = Vec::new();
        for service in &status.services {
            for realserver in service.configured() {
                let name = realserver_name(&service.name, &realserver.name);
                let is_named = unknown.remove(&name);
                let has_state = realserver.is_taken_out() && realserver.state.into_str() == fields.state;
                let is_selected = is_named || has_state;
                if is_selected || service.name == fields.service {
                    candidates.push(Candidate { name, realserver: Some(realserver), is_selected });
                }
            }
        }
        candidates.extend(unknown.into_iter().map(|name| Candidate {
            name,
            realserver: None,
            is_selected: true,
        }));

        let omitted = candidates.len().saturating_sub(MAX_REALSERVERS);
        candidates.truncate(MAX_REALSERVERS);
        Self { candidates, omitted }
    }

    /// Whether realservers are selected, and operators have drained or disabled all of them.
    pub(super) fn is_taken_out(&self) -> bool {
        let mut selected = self.candidates.iter().filter(|candidate| candidate.is_selected).peekable();
        selected.peek().is_some()
            && selected.all(|candidate| candidate.realserver.is_some_and(Realserver::is_taken_out))
    }
}
