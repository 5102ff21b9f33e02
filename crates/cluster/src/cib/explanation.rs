//! Why a VIP is where it is, with the scores of all nodes.

use std::fmt;

use failover::Connectivity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The placement of a VIP, and the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    pub vip: String,
    /// The current owner.
    pub at: Option<String>,
    /// The node that the DC would choose.
    pub best: Option<String>,
    /// The node that counts as dead.
    pub without: Option<String>,
    pub sentence: String,
    /// The scores of each node, in the order of the configuration file.
    pub nodes: Vec<CandidateScores>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CandidateScores {
    pub node: String,
    /// The number of ping hosts that answer; 0 if these are part of the score.
    pub pings: u8,
    /// 0 if no realservers are up, 1 if fewer than half are up, otherwise 2.
    pub realservers: u8,
    /// `pings` and `realservers` in words.
    #[serde(default)]
    pub reaches: Option<String>,
    /// A number, "always" or "never".
    pub score: String,
    /// The terms whose sum is the score.
    pub terms: Vec<ExplainedTerm>,
    /// Why the node cannot own the VIP.
    pub obstacle: Option<String>,
    /// Why the node gets the VIP only if no other can own it.
    #[serde(default)]
    pub not_ready: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExplainedTerm {
    pub why: String,
    pub score: String,
}

/// Describes the terms of a score. A single term is the whole score, so its value is not repeated.
pub(super) fn describe_terms(terms: &[ExplainedTerm]) -> Vec<String> {
    let describe = |ExplainedTerm { why, score }: &ExplainedTerm| {
        if terms.len() == 1 || score == "0" { why.clone() } else { format!("{why}: {score}") }
    };
    terms.iter().map(describe).collect()
}

pub(crate) fn reached(Connectivity { pings, realservers }: Connectivity) -> String {
    let realservers = match realservers {
        0 => "no realservers",
        1 => "less than half of the realservers",
        _ => "at least half of the realservers",
    };
    match pings {
        0 => realservers.to_owned(),
        1 => format!("1 ping host and {realservers}"),
        pings => format!("{pings} ping hosts and {realservers}"),
    }
}

/// A line in the table of candidates.
struct Row<'a> {
    node: &'a str,
    reaches: String,
    score: &'a str,
    why: String,
}

impl<'a> Row<'a> {
    fn new(candidate: &'a CandidateScores) -> Self {
        let mut reasons = describe_terms(&candidate.terms);
        // If a part of the node's score is "never", that part already says why the node cannot own the VIP.
        let is_vetoed = candidate.terms.iter().any(|term| term.score == "never");
        if !is_vetoed && let Some(obstacle) = &candidate.obstacle {
            reasons.push(format!("cannot own it: {obstacle}"));
        }
        if let Some(reason) = &candidate.not_ready {
            reasons.push(format!("is not ready: {reason}"));
        }

        let connectivity = Connectivity { pings: candidate.pings, realservers: candidate.realservers };
        // The connectivity of an excluded node does not count. A witness measures none, and that of a dead node is outdated.
        let reaches = if is_vetoed {
            "-".to_owned()
        } else {
            candidate.reaches.clone().unwrap_or_else(|| reached(connectivity))
        };
        Self { node: &candidate.node, reaches, score: &candidate.score, why: reasons.join(", ") }
    }
}

/// Prints a one-sentence summary of a VIP's placement, and a table of the candidate nodes.
impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.sentence)?;

        let heading =
            Row { node: "node", reaches: "reaches".to_owned(), score: "score", why: "why".to_owned() };
        let mut rows = vec![heading];
        rows.extend(self.nodes.iter().map(Row::new));

        let node_width = rows.iter().map(|row| row.node.len()).max().unwrap_or_default();
        let reaches_width = rows.iter().map(|row| row.reaches.len()).max().unwrap_or_default();
        let score_width = rows.iter().map(|row| row.score.len()).max().unwrap_or_default();
        for Row { node, reaches, score, why } in &rows {
            let line =
                format!("  {node:node_width$}  {reaches:reaches_width$}  {score:>score_width$}  {why}");
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}
