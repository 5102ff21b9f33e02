//! The filter of the status page and of `lvsd status --watch`.

use super::Finding;

/// A case-insensitive filter that matches texts containing all of its words.
pub struct Filter {
    words: Vec<String>,
}

impl Filter {
    pub fn new(words: &str) -> Self {
        Self { words: words.split_whitespace().map(str::to_lowercase).collect() }
    }

    /// Whether the filter has no words, and so matches everything.
    pub(crate) const fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    pub(crate) fn matches_problem(&self, problem: &Finding) -> bool {
        self.is_empty() || self.matches(&[&problem.object.to_string(), &problem.what])
    }

    #[must_use]
    pub fn matches(&self, texts: &[&str]) -> bool {
        if self.is_empty() {
            return true;
        }
        let text = texts.join(" ").to_lowercase();
        self.words.iter().all(|word| text.contains(word))
    }
}
