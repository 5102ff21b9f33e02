//! Rule 10: no old file and no old state wins (docs/guides/changes.md, "Changes during an incident"; docs/guides/backups.md).

use harness::three_directors::NAMES;
use harness::tokens;
use lvsd::config::edit;
use serde_json::Value;

use super::{History, Rule, Violation};
use crate::campaign::action::Action;

/// After an intervention, a director has the present members and the last change in its `lvsd.toml`, and all members vote.
pub(crate) fn judge(history: &History, director: usize, file: &str, status: &Value) -> Option<Violation> {
    if !history.actions().any(|action| matches!(action, Action::Intervene(..))) {
        return None;
    }
    let model = &history.now().model;
    let error = if edit::nodes(file.as_bytes()) != model.members {
        "has a file with other members"
    } else if file.contains(tokens::STATUS) != model.has_status_page {
        "has the file of a former version"
    } else if status["cluster"]["voters"] != NAMES.len() {
        "does not count all nodes as voters"
    } else {
        return None;
    };
    Some(Rule::Files.violated_after(history.grace(), format!("{} {error}", NAMES[director])))
}
