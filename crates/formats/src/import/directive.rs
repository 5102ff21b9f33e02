//! The syntax tree of an imported file. Each directive records how much of it a reader has consumed, so that nothing is lost without a
//! note.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::str::FromStr;

use super::source::{Error, Location};

/// How deeply blocks can be nested. Real files have five levels.
const MAX_DEPTH: usize = 64;

/// If a directive's name contains one of these strings, messages hide the directive's value.
const SECRETS: [&str; 2] = ["pass", "secret"];

/// A directive of an imported file: a line split into words, and the block that follows it. The first word is its name.
#[derive(Debug, Default)]
pub(super) struct Directive {
    pub(super) at: Location,
    pub(super) block: Block,
    words: Vec<String>,
    /// The separator between words in the source file, for quoting the line in messages.
    separator: &'static str,
    /// How many leading words of the directive the importer has consumed.
    read: Cell<usize>,
    /// Whether the directive was read as the last of its name, and so overrides earlier occurrences.
    is_final: Cell<bool>,
    /// The importer's remarks on the directive. A set, because a line that applies to many realservers gets the same remark for each.
    remarks: RefCell<BTreeSet<Remark>>,
}

/// The importer's verdict on a directive that is not converted exactly.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Remark {
    /// The directive is converted, but lvsd behaves differently.
    Changed(String),
    /// Like `Changed`, but the difference needs no work.
    Informed(String),
    /// A simple monitor replaces the directive's program. The fields are why the program cannot run, and the advice.
    Substituted(String, String),
    /// Neither the directive nor its block is converted.
    LeftOut(String),
    /// lvsd behaves equivalently without the directive and its block.
    Needless(&'static str),
}

impl Directive {
    pub(super) fn new(at: Location, words: Vec<String>, separator: &'static str) -> Self {
        Self { at, words, separator, ..Self::default() }
    }

    pub(super) fn name(&self) -> &str {
        self.peek(0)
    }

    /// Returns a word of the directive without marking it as consumed by the importer. A missing word is empty.
    pub(super) fn peek(&self, index: usize) -> &str {
        self.words.get(index).map_or("", String::as_str)
    }

    /// Returns all words of the directive without marking them as consumed by the importer.
    pub(super) fn peek_all(&self) -> &[String] {
        &self.words
    }

    /// Replaces the words by those that the other program made of them.
    pub(super) fn set_words(&mut self, words: Vec<String>) {
        self.words = words;
    }

    /// Returns a word of the directive, and marks all words up to `index` as consumed by the importer. A missing word is empty.
    pub(super) fn word(&self, index: usize) -> &str {
        self.mark_read(index);
        self.peek(index)
    }

    /// Marks all words up to `index` as consumed by the importer, so that they are not reported as left out.
    pub(super) fn mark_read(&self, index: usize) {
        self.read.set(self.read.get().max(index + 1));
    }

    /// Returns the directive's words from `index` onwards, and marks the whole line as consumed by the importer.
    pub(super) fn words_from(&self, index: usize) -> &[String] {
        self.read.set(self.words.len().max(1));
        self.words.get(index..).unwrap_or_default()
    }

    /// Parses the directive's first argument. If it is invalid, an import note says what was `expected`.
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

    /// Reads a boolean directive. The name without a value means true.
    pub(super) fn flag(&self) -> Option<bool> {
        self.parse("yes or no", |text| match text.to_lowercase().as_str() {
            "" | "on" | "yes" | "y" | "true" | "1" => Some(true),
            "off" | "no" | "n" | "false" | "0" => Some(false),
            _ => None,
        })
    }

    /// Records how the converted setting differs from the directive.
    pub(super) fn note(&self, advice: impl Into<String>) {
        self.remark(Remark::Changed(advice.into()));
    }

    /// Like [`Self::note`], for a difference that needs no work.
    pub(super) fn inform(&self, text: impl Into<String>) {
        self.remark(Remark::Informed(text.into()));
    }

    pub(super) fn leave_out(&self, advice: impl Into<String>) {
        self.remark(Remark::LeftOut(advice.into()));
    }

    pub(super) fn excuse(&self, reason: &'static str) {
        self.remark(Remark::Needless(reason));
    }

    pub(super) fn remark(&self, remark: Remark) {
        self.mark_read(0);
        self.remarks.borrow_mut().insert(remark);
    }

    pub(super) fn remarks(&self) -> Ref<'_, BTreeSet<Remark>> {
        self.remarks.borrow()
    }

    /// The words of the directive that the importer has not consumed; `None` if that includes its name.
    pub(super) fn unread(&self) -> Option<&[String]> {
        (self.read.get() > 0).then(|| self.words.get(self.read.get()..).unwrap_or_default())
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.words == other.words && self.block.directives.is_empty()
    }

    /// The directive as quoted in messages, without its value if that may be a secret.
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
    /// Indexes into `directives`, sorted by name for binary search. Thousands of realservers can look up their defaults in one block.
    by_name: Vec<usize>,
}

impl FromIterator<Directive> for Block {
    fn from_iter<I: IntoIterator<Item = Directive>>(directives: I) -> Self {
        let directives: Vec<Directive> = directives.into_iter().collect();
        let mut by_name: Vec<usize> = (0..directives.len()).collect();
        by_name.sort_by_key(|index| directives.get(*index).map(|directive| order(directive.name())));
        Self { directives, by_name }
    }
}

impl IntoIterator for Block {
    type Item = Directive;
    type IntoIter = std::vec::IntoIter<Directive>;

    fn into_iter(self) -> Self::IntoIter {
        self.directives.into_iter()
    }
}

impl Block {
    /// Iterates over all directives without marking them as read.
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

    /// Returns the last directive called `name` without marking it as read.
    pub(super) fn peek(&self, name: &str) -> Option<&Directive> {
        self.directives.get(*self.indexes(name).last()?)
    }

    /// Iterates over all directives called `name`, and marks their names as read.
    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &Directive> + use<'_> {
        let directives = self.indexes(name).iter().filter_map(|index| self.directives.get(*index));
        directives.inspect(|directive| directive.mark_read(0))
    }

    /// Returns the last directive with any of `names`, and marks its name as read.
    pub(super) fn find_any(&self, names: &[&str]) -> Option<&Directive> {
        let index = names.iter().filter_map(|name| self.indexes(name).last()).max()?;
        let directive = self.directives.get(*index)?;
        directive.mark_read(0);
        directive.is_final.set(true);
        Some(directive)
    }

    /// The later directive of the same name that overrides `directive`, if a reader used it.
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

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        self.find(name)?.flag()
    }
}

/// The sort key of a directive name. The length comes first: most names differ in length, which is faster to compare.
fn order(name: &str) -> (usize, &str) {
    (name.len(), name)
}

/// Builds the blocks of a file, line by line.
#[derive(Default)]
pub(super) struct Builder {
    top: Vec<Directive>,
    /// The stack of open blocks, outermost first: each opening directive with its children so far.
    open: Vec<(Directive, Vec<Directive>)>,
}

impl Builder {
    fn current(&mut self) -> &mut Vec<Directive> {
        self.open.last_mut().map_or(&mut self.top, |(_, block)| block)
    }

    pub(super) fn push(&mut self, directive: Directive) {
        self.current().push(directive);
    }

    /// Removes and returns the last directive, unless it has a block.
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

    /// The number of open blocks.
    pub(super) const fn depth(&self) -> usize {
        self.open.len()
    }

    /// Closes the innermost block. Returns `false` if no block was open.
    pub(super) fn close(&mut self) -> bool {
        let Some((directive, block)) = self.open.pop() else { return false };
        self.push(Directive { block: block.into_iter().collect(), ..directive });
        true
    }

    /// Closes blocks until only `depth` remain open, then opens the block of `directive`.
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
