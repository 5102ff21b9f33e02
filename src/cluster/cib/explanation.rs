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

pub(crate) fn reached(Connectivity { pings, realservers }: Connectivity) -> String {
    let realservers = match realservers {
        0 => "no realservers",
        1 => "few realservers",
        _ => "most realservers",
    };
    match pings {
        0 => realservers.to_owned(),
        1 => format!("1 ping host and {realservers}"),
        pings => format!("{pings} ping hosts and {realservers}"),
    }
}

/// Prints a one-sentence summary of a VIP's placement, and a table of the candidate nodes.
impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.sentence)?;
        let row = |node: &CandidateScores| {
            let terms = node.terms.iter().map(|term| match term.score.as_str() {
                "0" => term.why.clone(),
                score => format!("{} {score}", term.why),
            });
            let mut why: Vec<String> = terms.collect();
            // If a part of the node's score is "never", that part already says why the node cannot own the VIP.
            let vetoed = node.terms.iter().any(|term| term.score == "never");
            why.extend(node.obstacle.iter().filter(|_| !vetoed).map(|it| format!("cannot own it: {it}")));
            why.extend(node.not_ready.iter().map(|it| format!("is not ready: {it}")));
            let reaches = node.reaches.clone().unwrap_or_else(|| {
                reached(Connectivity { pings: node.pings, realservers: node.realservers })
            });
            [node.node.clone(), reaches, node.score.clone(), why.join(", ")]
        };
        let head = ["node", "reaches", "score", "why"].map(str::to_owned);
        let rows: Vec<[String; 4]> = std::iter::once(head).chain(self.nodes.iter().map(row)).collect();
        let width = |column: fn(&[String; 4]) -> &String| rows.iter().map(|row| column(row).len()).max();
        let [node, reach, score] =
            [width(|row| &row[0]), width(|row| &row[1]), width(|row| &row[2])].map(Option::unwrap_or_default);
        for [name, reaches, sum, why] in &rows {
            let line = format!("  {name:node$}  {reaches:reach$}  {sum:>score$}  {why}");
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}
