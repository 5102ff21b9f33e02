//! Each message that a runbook quotes occurs in the output of the command that the runbook names for it.
//!
//! The output of a command is its golden screens, and the literals of the modules whose texts it prints.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::sync::LazyLock;

use lvsd::support::events::Kind;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use regex::Regex;
use strum::VariantArray;

use super::literals::{literals, sources};
use super::{CONFIGURATION, EVENTS, FINDINGS, PROBLEMS};
use crate::root;

/// The causes that messages of all commands end with.
const ERRORS: &[&str] =
    &["crates/kernel/src", "crates/cluster/src", "failover/src", "healthcheck/src", "ipvs/src"];
/// The short status has a title in place of the problems that these functions describe.
const SUMMARISED: [&str; 3] = ["no_quorum", "node", "failed_realserver"];

/// Texts of the C library, of other programs and of realservers.
const FOREIGN: &[&str] = &[
    "200 OK",
    "400 Bad Request",
    "401 Unauthorized",
    "404 Not Found",
    "Could not process rule",
    "ERROR 1040",
    "ERROR 1045",
    "ERROR 1129",
    "No such file or directory",
    "Operation not permitted",
    "Permission denied",
    "is blocked",
    "network is unreachable",
    "no route to host",
    "not found",
    "password authentication failed",
    "remaining connection slots are reserved",
    "sorry, too many clients already",
    "too many open files",
];

/// What a code span begins with if it is a command or a setting.
const PROGRAMS: &str = "lvsd|ip|ss|ps|nft|systemctl|journalctl|modprobe|curl|tcpdump|top|mpstat|vmstat|uname|ls|apt-get|ipvsadm|openssl|\
                        env|strace|sysctl|sha256sum|usermod|mysqladmin|bridge|show|SHOW|INFO|CLUSTER|remove|flush|advmss|ssh";
static NO_MESSAGE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(&format!(r"^({PROGRAMS}) |^\S+$| = |^\[")).unwrap());
static CHECK_CODE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"^(L[467][A-Z]+|EXEC_FAIL) ").unwrap());
static WORD: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\{[\w:.?#]*\}|\w+([./]\w+)*").unwrap());

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
enum Command {
    /// `lvsd status` on a terminal.
    ShortStatus,
    /// `lvsd status --all`, the lists, `lvsd explain` and the page.
    Details,
    Events,
    Doctor,
    /// The commands that read or change the configuration, and the daemon's log.
    Loading,
}

impl Command {
    /// The commands in a text or a line of code.
    fn named_in(text: &str) -> impl Iterator<Item = Self> {
        let is_short = text.contains("lvsd status") && !text.contains("lvsd status --all");
        let details = ["lvsd status --all", "cluster status", " list", "lvsd explain", "vip explain"];
        let loading = ["lvsd check", "lvsd plan", "lvsd run", "lvsd reload", "journalctl -u lvsd"];
        let has = |parts: &[&str]| text.contains("lvsd") && parts.iter().any(|part| text.contains(part));
        let named = [
            (Self::ShortStatus, is_short),
            (Self::Details, has(&details)),
            (
                Self::Events,
                has(&["lvsd events"]) || Kind::VARIANTS.iter().any(|kind| kind.into_str() == text),
            ),
            (Self::Doctor, has(&["lvsd doctor"])),
            (Self::Loading, has(&loading)),
        ];
        named.into_iter().filter(|(_, is_named)| *is_named).map(|(command, _)| command)
    }

    fn output(self) -> Output {
        let paths: &[&[&str]] = match self {
            Self::ShortStatus => &[
                PROBLEMS.paths,
                ERRORS,
                &["crates/balancer/src", "crates/doctor/src/findings", "src/daemon", "src/cli/client"],
            ],
            Self::Details => &[PROBLEMS.paths, ERRORS, &["crates/status/src", "crates/model/src"]],
            Self::Events => &[EVENTS.paths, ERRORS, &["crates/support/src/object"]],
            Self::Doctor => &[FINDINGS.paths],
            Self::Loading => &[CONFIGURATION.paths, EVENTS.paths, ERRORS, &["src/api", "src/cli/run"]],
        };
        let all = sources(&paths.concat()).into_iter().flat_map(|path| literals(&path));
        let shown =
            all.filter(|literal| self != Self::ShortStatus || !SUMMARISED.contains(&&*literal.function));
        let mut texts: Vec<_> = shown.map(|literal| literal.text).collect();
        if matches!(self, Self::ShortStatus | Self::Details) {
            let screens = fs::read_dir(root().join("crates/status/src/text/screens")).unwrap();
            texts.extend(screens.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()));
        }
        Output::new(texts.iter().map(String::as_str).chain(FOREIGN.iter().copied()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Word {
    Text(String),
    Placeholder,
}

impl Word {
    fn is_number(&self) -> bool {
        matches!(self, Self::Text(text) if text.starts_with(|first: char| first.is_ascii_digit()))
    }
}

fn words(text: &str) -> Vec<Word> {
    let word =
        |text: &str| if text.starts_with('{') { Word::Placeholder } else { Word::Text(text.to_owned()) };
    WORD.find_iter(text).map(|found| word(found.as_str())).collect()
}

/// The texts that a command can print.
struct Output {
    templates: Vec<Vec<Word>>,
    /// The same texts, which can also take the place of each other's placeholders.
    nested: HashSet<Vec<Word>>,
}

impl Output {
    fn new<'a>(texts: impl Iterator<Item = &'a str>) -> Self {
        let templates: Vec<_> = texts.map(words).collect();
        Self { nested: templates.iter().cloned().collect(), templates }
    }

    /// Whether a text has the quote. At most a third of its words, besides numbers, may be names.
    fn contains(&self, quote: &[Word]) -> bool {
        let mut suffixes = self.templates.iter().flat_map(|text| (0..text.len()).map(|start| &text[start..]));
        let spare = quote.iter().filter(|word| !word.is_number()).count() / 3;
        suffixes.any(|suffix| self.begins_with(suffix, quote, spare))
    }

    /// Whether `template` begins with `quote`. Its placeholders may stand for `spare` words that are neither numbers nor nested texts.
    fn begins_with(&self, template: &[Word], quote: &[Word], spare: usize) -> bool {
        match (template, quote) {
            (_, []) => true,
            ([], _) => false,
            ([Word::Placeholder, rest @ ..], _) => (0..=quote.len()).any(|length| {
                let (value, further) = quote.split_at(length);
                let names = value.iter().filter(|word| !word.is_number()).count();
                let cost = if length > 1 && self.nested.contains(value) { 0 } else { names };
                cost <= spare && self.begins_with(rest, further, spare - cost)
            }),
            ([word, rest @ ..], [quoted, further @ ..]) => {
                word == quoted && self.begins_with(rest, further, spare)
            }
        }
    }
}

struct Quote {
    text: String,
    commands: BTreeSet<Command>,
}

/// Reads the quotes of a runbook. Each belongs to the commands of its paragraph or cell, or else of its column's header, or else of the
/// last paragraph or block of code that names any.
fn quotes(markdown: &str) -> Vec<Quote> {
    let mut quotes = Vec::new();
    let mut inherited = BTreeSet::new();
    let mut headers: Vec<BTreeSet<Command>> = Vec::new();
    let mut column = 0;
    let mut named = BTreeSet::new();
    let mut pending = Vec::new();
    let mut is_in_block = false;
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        match event {
            Event::Code(code) if NO_MESSAGE.is_match(&code) => named.extend(Command::named_in(&code)),
            Event::Code(code) => pending.push(code.into_string()),
            Event::Text(text) if is_in_block => named.extend(text.lines().flat_map(Command::named_in)),
            Event::Start(Tag::CodeBlock(_)) => is_in_block = true,
            Event::Start(Tag::Table(_)) => headers.clear(),
            Event::Start(Tag::TableRow | Tag::TableHead) => column = 0,
            Event::End(TagEnd::TableCell) => {
                if column == headers.len() {
                    headers.push(named.clone());
                }
                let commands = [&named, &headers[column], &inherited].into_iter().find(|set| !set.is_empty());
                let commands = commands.cloned().unwrap_or_default();
                quotes.extend(pending.drain(..).map(|text| Quote { text, commands: commands.clone() }));
                named.clear();
                column += 1;
            }
            Event::End(TagEnd::Paragraph | TagEnd::Item | TagEnd::CodeBlock) => {
                if !named.is_empty() {
                    inherited = std::mem::take(&mut named);
                }
                quotes.extend(pending.drain(..).map(|text| Quote { text, commands: inherited.clone() }));
                is_in_block = false;
            }
            _ => {}
        }
    }
    quotes
}

/// The parts of a quote that lvsd words itself. Dots stand for omitted text, and a colon separates a message from its cause.
fn own_parts(quote: &str) -> Vec<&str> {
    let text = &quote[CHECK_CODE.find(quote).map_or(0, |code| code.end())..];
    let parts = text.split("...").flat_map(|part| part.split(": ")).map(str::trim);
    parts.filter(|part| part.contains(' ')).collect()
}

/// The quotes of a runbook that its commands do not print.
fn wrong_quotes(markdown: &str, outputs: &[(Command, Output)]) -> Vec<String> {
    let mut wrong = Vec::new();
    for Quote { text, commands } in quotes(markdown) {
        let parts: Vec<_> = own_parts(&text).into_iter().map(words).collect();
        let mut named = outputs.iter().filter(|(command, _)| commands.contains(command));
        if !parts.is_empty() && !named.any(|(_, output)| parts.iter().all(|part| output.contains(part))) {
            wrong.push(format!("{text} {commands:?}"));
        }
    }
    wrong
}

#[test]
fn each_quoted_message_occurs_in_the_output_of_its_command() {
    let outputs: Vec<_> = Command::VARIANTS.iter().map(|command| (*command, command.output())).collect();
    // The short status of a cluster without a quorum names the silent nodes instead.
    let votes = |command| format!("`lvsd {command}` shows `1 of 3 nodes heard, 2 needed`.");
    assert_eq!(wrong_quotes(&votes("status"), &outputs).len(), 1);
    assert_eq!(wrong_quotes(&votes("status --all"), &outputs).len(), 0);

    let mut wrong = Vec::new();
    for file in fs::read_dir(root().join("docs/runbooks")).unwrap() {
        let file = file.unwrap();
        let quotes = wrong_quotes(&fs::read_to_string(file.path()).unwrap(), &outputs);
        wrong.extend(quotes.into_iter().map(|quote| format!("{}: {quote}", file.file_name().display())));
    }
    wrong.sort();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
