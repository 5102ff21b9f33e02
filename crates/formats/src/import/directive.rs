//! The lines and blocks of a file. They remember how much of them was read, so that nothing is lost without a note.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::str::FromStr;

use super::source::{Error, Location};

/// How deeply blocks can be nested. Real files have five levels.
const MAX_DEPTH: usize = 64;

/// Parts of the names of directives whose values messages do not show.
const SECRETS: [&str; 2] = ["pass", "secret"];

/// A line with its words, and the block that follows it. The first word is its name.
#[derive(Debug)]
pub(super) struct Directive {
    pub(super) at: Location,
    pub(super) block: Block,
    words: Vec<String>,
    /// What the file has between the words.
    separator: &'static str,
    /// How many words were read.
    read: Cell<usize>,
    /// Whether it was read as the last one of its name.
    is_final: Cell<bool>,
    /// A line can apply to many realservers, which all cause the same ones.
    remarks: RefCell<BTreeSet<Remark>>,
}

/// What a reader says about a directive.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Remark {
    /// It is converted, but not exactly.
    Changed(String),
    /// It is not converted, and neither is its block.
    LeftOut(String),
    /// lvsd needs neither it nor its block to do the same.
    Needless(&'static str),
}

impl Directive {
    pub(super) fn new(at: Location, words: Vec<String>, separator: &'static str) -> Self {
        Self {
            at,
            block: Block::default(),
            words,
            separator,
            read: Cell::new(0),
            is_final: Cell::new(false),
            remarks: RefCell::default(),
        }
    }

    pub(super) fn name(&self) -> &str {
        self.peek(0)
    }

    /// A word, which does not count as read. Missing words are empty.
    pub(super) fn peek(&self, index: usize) -> &str {
        self.words.get(index).map_or("", String::as_str)
    }

    /// Reads a word, and those before it. Missing words are empty.
    pub(super) fn word(&self, index: usize) -> &str {
        self.read.set(self.read.get().max(index + 1));
        self.peek(index)
    }

    /// Reads all words, and returns them from this one on.
    pub(super) fn words_from(&self, index: usize) -> &[String] {
        self.read.set(self.words.len().max(1));
        self.words.get(index..).unwrap_or_default()
    }

    /// Reads the first argument, or notes that it is not `expected`.
    pub(super) fn parse<'a, T>(
        &'a self,
        expected: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Option<T> {
        let value = parse(self.word(1));
        if value.is_none() {
            self.leave_out(format!("this is not {expected}; the default applies"));
        }
        value
    }

    pub(super) fn number<T: FromStr>(&self) -> Option<T> {
        self.parse("a valid number", |text| text.parse().ok())
    }

    /// Notes how its conversion differs.
    pub(super) fn note(&self, advice: impl Into<String>) {
        self.remark(Remark::Changed(advice.into()));
    }

    pub(super) fn leave_out(&self, advice: impl Into<String>) {
        self.remark(Remark::LeftOut(advice.into()));
    }

    pub(super) fn excuse(&self, reason: &'static str) {
        self.remark(Remark::Needless(reason));
    }

    fn remark(&self, remark: Remark) {
        self.word(0);
        self.remarks.borrow_mut().insert(remark);
    }

    pub(super) fn remarks(&self) -> Ref<'_, BTreeSet<Remark>> {
        self.remarks.borrow()
    }

    /// The words that were not read. `None` if not even its name was.
    pub(super) fn unread(&self) -> Option<&[String]> {
        (self.read.get() > 0).then(|| self.words.get(self.read.get()..).unwrap_or_default())
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.words == other.words && self.block.directives.is_empty()
    }

    /// The line for messages.
    pub(super) fn text(&self) -> String {
        let name = self.name().to_lowercase();
        let is_secret = SECRETS.iter().any(|part| name.contains(part));
        if is_secret { self.name().to_owned() } else { self.words.join(self.separator) }
    }
}

/// Directives in the order of the file.
#[derive(Debug, Default)]
pub(super) struct Block {
    directives: Vec<Directive>,
    /// Their indexes, sorted by name. A block can have thousands of realservers, each of which looks for its defaults there.
    by_name: Vec<usize>,
}

impl FromIterator<Directive> for Block {
    fn from_iter<I: IntoIterator<Item = Directive>>(directives: I) -> Self {
        let directives: Vec<Directive> = directives.into_iter().collect();
        let mut by_name: Vec<usize> = (0..directives.len()).collect();
        by_name.sort_by_key(|index| directives.get(*index).map(|it| order(it.name())));
        Self { directives, by_name }
    }
}

impl Block {
    /// All directives, which do not count as read.
    pub(super) fn iter(&self) -> std::slice::Iter<'_, Directive> {
        self.directives.iter()
    }

    fn indexes(&self, name: &str) -> &[usize] {
        let name_at = |index: &usize| self.directives.get(*index).map_or("", Directive::name);
        let start = self.by_name.partition_point(|index| order(name_at(index)) < order(name));
        let rest = self.by_name.get(start..).unwrap_or_default();
        if rest.first().is_none_or(|index| name_at(index) != name) {
            return &[];
        }
        rest.get(..rest.partition_point(|index| name_at(index) == name)).unwrap_or_default()
    }

    /// The last directive with this name, which does not count as read.
    pub(super) fn peek(&self, name: &str) -> Option<&Directive> {
        self.directives.get(*self.indexes(name).last()?)
    }

    /// Reads the names of all directives with this one.
    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &Directive> + use<'_> {
        self.indexes(name).iter().filter_map(|index| self.directives.get(*index)).inspect(|it| _ = it.word(0))
    }

    /// Reads the name of the last directive with one of these names.
    pub(super) fn find_any(&self, names: &[&str]) -> Option<&Directive> {
        let index = names.iter().filter_map(|name| self.indexes(name).last()).max()?;
        let directive = self.directives.get(*index)?;
        directive.word(0);
        directive.is_final.set(true);
        Some(directive)
    }

    /// The later directive that was read in place of this one.
    pub(super) fn replacement(&self, directive: &Directive) -> Option<&Directive> {
        self.peek(directive.name()).filter(|last| last.is_final.get())
    }

    pub(super) fn find(&self, name: &str) -> Option<&Directive> {
        self.find_any(&[name])
    }

    /// Reads the first argument of a directive.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.find(name).map(|directive| directive.word(1))
    }

    pub(super) fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.find(name)?.number()
    }

    /// Reads a switch. Its name alone turns it on.
    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        self.find(name)?.parse("yes or no", |text| match text.to_lowercase().as_str() {
            "" | "on" | "yes" | "y" | "true" | "1" => Some(true),
            "off" | "no" | "n" | "false" | "0" => Some(false),
            _ => None,
        })
    }
}

/// Most names differ in their lengths, which are compared faster.
fn order(name: &str) -> (usize, &str) {
    (name.len(), name)
}

/// Builds the blocks of a file, line by line.
#[derive(Default)]
pub(super) struct Builder {
    top: Vec<Directive>,
    /// The directives whose blocks are open, from the outside to the inside, with what these have so far.
    open: Vec<(Directive, Vec<Directive>)>,
}

impl Builder {
    fn current(&mut self) -> &mut Vec<Directive> {
        self.open.last_mut().map_or(&mut self.top, |(_, block)| block)
    }

    pub(super) fn push(&mut self, directive: Directive) {
        self.current().push(directive);
    }

    /// Takes the last directive back, unless it has a block.
    pub(super) fn pop(&mut self) -> Option<Directive> {
        self.current().pop_if(|last| last.block.directives.is_empty())
    }

    pub(super) fn open(&mut self, directive: Directive) -> Result<(), Error> {
        if self.open.len() == MAX_DEPTH {
            return Err(Error::new(
                &directive.at,
                "the blocks are nested too deeply",
                "add the ends that are missing",
            ));
        }
        self.open.push((directive, Vec::new()));
        Ok(())
    }

    /// The directive of the innermost open block.
    pub(super) fn parent(&self) -> Option<&Directive> {
        self.open.last().map(|(directive, _)| directive)
    }

    /// Ends a block. Returns whether one was open.
    pub(super) fn close(&mut self) -> bool {
        let Some((directive, block)) = self.open.pop() else { return false };
        self.push(Directive { block: block.into_iter().collect(), ..directive });
        true
    }

    /// Ends all blocks but the outer ones, and begins that of a directive.
    pub(super) fn open_at(&mut self, depth: usize, directive: Directive) {
        self.close_to(depth);
        self.open.push((directive, Vec::new()));
    }

    pub(super) fn close_to(&mut self, depth: usize) {
        while self.open.len() > depth {
            self.close();
        }
    }

    pub(super) fn finish(mut self) -> Block {
        self.close_to(0);
        self.top.into_iter().collect()
    }
}
