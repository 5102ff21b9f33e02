//! Limits the memory of compiled regular expressions. `\w{1,32}` is 8 bytes long, but compiles to more than a megabyte.

use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, Hir, HirKind};
use rustc_hash::FxHashSet;
use toml::de::DeValue;

use crate::reading::section::Section;
use crate::report::Reported;

/// The memory limit for all distinct regular expressions of a file together.
const MAX_BYTES: usize = 512 << 20;
/// The most memory that one expression can take: the crate `regex` builds two automata, and limits each to 10 MiB.
const MAX_SINGLE_BYTES: usize = 20 << 20;
/// The approximate memory that both automata need for each literal byte or range of a character class.
const RANGE_BYTES: usize = 64;

/// Estimates the memory of all values of `matches` without compiling them.
pub(super) fn check(root: &Section<'_>) -> Result<(), Reported> {
    let mut seen = FxHashSet::default();
    let mut total = 0;
    let mut values: Vec<_> =
        ["service", "pool", "cluster", "vip"].into_iter().filter_map(|key| root.get(key)).collect();
    while let Some(value) = values.pop() {
        match value.get_ref() {
            // Push in reverse, so that `pop` visits an array's elements in file order.
            DeValue::Array(array) => values.extend(array.iter().rev()),
            DeValue::Table(table) => {
                values.extend(["realservers", "monitor"].into_iter().filter_map(|key| table.get(key)));
                let Some(matches) = table.get("matches") else { continue };
                let Some(expression) = matches.get_ref().as_str() else { continue };
                // Equal expressions are compiled only once.
                let is_new = seen.insert(expression);
                if is_new {
                    total += estimated_bytes(expression);
                }
                if total > MAX_BYTES {
                    let what =
                        "the regular expressions up to here need more memory than the limit of 512 MiB";
                    let help = r"begin them with (?-u), so that \w and \d match only ASCII, or use smaller repetitions";
                    return Err(root.problems.add(matches.span().into(), what, help));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn estimated_bytes(expression: &str) -> usize {
    let parsed = ParserBuilder::new().utf8(false).build().parse(expression);
    parsed.map_or(0, |hir| ranges(&hir).saturating_mul(RANGE_BYTES).min(MAX_SINGLE_BYTES))
}

/// Counts the literal bytes and class ranges of an expression, with repetitions unrolled. The parser's nesting limit bounds the recursion.
fn ranges(hir: &Hir) -> usize {
    let inner = hir.kind().subs().iter().map(ranges).fold(0, usize::saturating_add);
    match hir.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) => class.ranges().len(),
        HirKind::Class(Class::Bytes(class)) => class.ranges().len(),
        HirKind::Repetition(times) => inner.saturating_mul(times.max.unwrap_or(times.min).max(1) as usize),
        _ => inner.max(1),
    }
}
