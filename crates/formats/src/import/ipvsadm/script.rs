//! The grammar of a shell, as far as scripts for LVS use it. Each directive has one word: its whole text.

use std::collections::HashMap;

use crate::import::directive::{Block, Builder, Directive};
use crate::import::source::{Error, Location, Source};
use crate::import::words::{self, Role, Sign, Syntax, is_identifier, is_name_character};

/// The size limit in bytes of a command after variable expansion. Without a limit, each assignment could double a value.
const MAX_EXPANDED: usize = 64 * 1024;

/// The words that begin a compound command with no test command. The parser puts `&&` or `||` before a conditionally executed command.
const COMPOUNDS: [&str; 4] = ["{", "for", "&&", "||"];

pub(super) enum Kind<'a> {
    Command,
    /// A function definition, with the function's name.
    Function(&'a str),
    /// A `case` statement, with the word that is matched. The directive's block contains the branches.
    Case(&'a str),
    /// A conditional, a loop or a branch of `case`, with its test command, if any.
    Compound(Option<&'a str>),
}

impl<'a> Kind<'a> {
    pub(super) fn of(directive: &'a Directive) -> Self {
        let text = directive.name();
        match first_word(text) {
            ("case", rest) => Self::Case(rest.trim_end_matches("in")),
            ("if" | "while" | "until", condition) => {
                Self::Compound(Some(condition.trim_start_matches(['!', ' '])))
            }
            (word, _) if COMPOUNDS.contains(&word) || text.ends_with(')') && !text.contains('(') => {
                Self::Compound(None)
            }
            (_, "") if text.ends_with("()") => Self::Function(text.trim_end_matches("()")),
            _ => Self::Command,
        }
    }
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// The patterns of a branch of `case`.
pub(super) fn patterns(branch: &Directive) -> impl Iterator<Item = &str> {
    branch.name().trim_end_matches(')').split('|').map(|pattern| pattern.trim().trim_matches(['"', '\'']))
}

pub(super) fn parse(source: &Source) -> Result<Block, Error> {
    struct HereDocument {
        delimiter: String,
        has_rules: bool,
    }

    let mut parser = Parser::default();
    let lines = source.lines().map(|(at, line)| (at, words::without_comment(line, &['#'], Syntax::Shell)));
    let mut open_document: Option<HereDocument> = None;
    for (at, parts) in words::continued(lines) {
        let line = parts.concat();
        let mut rest = line.trim();
        if let Some(document) = &open_document {
            if rest == document.delimiter {
                open_document = None;
                continue;
            }
            if !document.has_rules {
                continue;
            }
        } else if let Some(end) = here_document(rest) {
            let has_rules = only_restores(rest);
            open_document = Some(HereDocument { delimiter: end.to_owned(), has_rules });
            if has_rules {
                continue;
            }
        }
        while !rest.is_empty() {
            rest = parser.next(&at, rest)?.trim_start();
        }
    }
    Ok(parser.tree.finish())
}

/// Whether a line only gives its input to `ipvsadm -R`.
fn only_restores(line: &str) -> bool {
    let (first, operator, rest) = split_command(line);
    let command = if operator == "|" && first.starts_with("cat ") { rest } else { line };
    let command = redirections(command).0.to_lowercase();
    match command.split_whitespace().collect::<Vec<_>>()[..] {
        [program] => program.ends_with("ipvsadm-restore"),
        [program, "-r" | "--restore"] => program.contains("ipvsadm"),
        _ => false,
    }
}

/// Whether a command looks like an ipvsadm call that changes the IPVS table. The program name can be a variable.
pub(super) fn changes_table(command: &str) -> bool {
    const CHANGES: [&str; 10] = ["-A", "-E", "-D", "-C", "-a", "-e", "-d", "--add", "--edit", "--delete"];
    let mut words = command.split_whitespace().skip_while(|word| *word == "sudo");
    words.next().is_some_and(|program| program.contains("ipvsadm") || program.contains('$'))
        && words.any(|word| CHANGES.iter().any(|option| word.starts_with(option)))
}

/// Returns the delimiter after `<<` if the line starts a here-document.
fn here_document(line: &str) -> Option<&str> {
    let arrow =
        words::signs(line, Syntax::Shell).find(|sign| sign.role == Role::Bare && sign.character == '<')?;
    let rest = line.get(arrow.offset..)?.strip_prefix("<<")?.trim_start_matches(['-', ' ', '"', '\'', '\\']);
    rest.split(|character| !is_name_character(character))
        .next()
        .filter(|word| word.starts_with(|character: char| !character.is_ascii_digit()))
}

#[derive(Default)]
struct Parser {
    tree: Builder,
    /// The `&&` or `||` that makes the next command conditional.
    condition: Option<&'static str>,
    /// Whether the parser has seen a shell function's header, but not yet its opening brace.
    expects_brace: bool,
}

impl Parser {
    /// Parses the first command or keyword of a line, and returns the rest of the line.
    fn next<'a>(&mut self, at: &Location, line: &'a str) -> Result<&'a str, Error> {
        let directive = |text: &str| Directive::new(at.clone(), vec![text.trim().to_owned()], "");
        let parent = self.tree.parent().map(Kind::of);
        let in_case = matches!(parent, Some(Kind::Case(_)));
        let in_branch = self.tree.parent().is_some_and(|block| block.name().ends_with(')'))
            && matches!(parent, Some(Kind::Compound(None)));
        let (command, operator, rest) = split_command(line);
        let (word, arguments) = first_word(command);
        let after_word = line.get(word.len()..).unwrap_or_default();
        if let Some((name, rest)) = function_header(line) {
            self.expects_brace = true;
            self.tree.open(directive(&format!("{name}()")))?;
            return Ok(rest);
        }

        match word {
            "{" if self.expects_brace => {
                self.expects_brace = false;
                return Ok(after_word);
            }
            "{" => {
                self.condition = None;
                self.tree.open(directive("{"))?;
                return Ok(after_word);
            }
            "then" | "else" | "do" => return Ok(after_word),
            "esac" | "fi" | "done" | "}" => {
                if word == "esac" && in_branch {
                    self.tree.close();
                }
                self.tree.close();
                // Keep what follows the closing keyword: it can redirect the output of the whole block to a file.
                if !arguments.is_empty() {
                    self.tree.push(directive(arguments));
                }
            }
            "case" => {
                let (subject, rest) = line.split_once(" in").unwrap_or((line, ""));
                self.tree.open(directive(&format!("{subject} in")))?;
                return Ok(rest);
            }
            _ if in_case && line.contains(')') => {
                let (patterns, rest) = line.trim_start_matches('(').split_once(')').unwrap_or_default();
                self.tree.open(directive(&format!("{patterns})")))?;
                return Ok(rest);
            }
            "if" | "for" | "while" | "until" => self.tree.open(directive(command))?,
            "" => {}
            _ => {
                let is_declaration = ["elif", "export", "readonly"].contains(&word);
                let condition = self.condition.take();
                if let Some(operator) = condition {
                    self.tree.open(directive(&format!("{operator} {command}")))?;
                }
                self.tree.push(directive(if is_declaration { arguments } else { command }));
                if condition.is_some() {
                    self.tree.close();
                }
            }
        }

        // Assume that ipvsadm changes succeed, so a command after `ipvsadm ... &&` always runs.
        self.condition = match operator {
            "&&" if !changes_table(command) => Some("&&"),
            "||" => Some("||"),
            _ => None,
        };
        if operator == ";;" && in_branch {
            self.tree.close();
        }
        Ok(rest)
    }
}

/// Splits `NAME()` or `function NAME` from the rest of a line.
fn function_header(line: &str) -> Option<(&str, &str)> {
    let after_keyword = line.strip_prefix("function ").map(str::trim_start);
    let text = after_keyword.unwrap_or(line);
    let name_end = text.find(|character: char| !is_name_character(character) && character != '-');
    let (name, rest) = text.split_at(name_end.unwrap_or(text.len()));
    if name.is_empty() {
        return None;
    }
    let after_parentheses =
        rest.trim_start().strip_prefix('(').and_then(|rest| rest.trim_start().strip_prefix(')'));
    match after_parentheses {
        Some(body) => Some((name, body)),
        None if after_keyword.is_some() => Some((name, rest)),
        None => None,
    }
}

/// Returns the first command of a line, the operator after it, and the rest.
fn split_command(line: &str) -> (&str, &str, &str) {
    let mut depth = 0_usize;
    let mut in_backquotes = false;
    for Sign { offset, character, .. } in
        words::signs(line, Syntax::Shell).filter(|sign| sign.role == Role::Bare)
    {
        let (before, after) = line.split_at(offset);
        match character {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            '`' => in_backquotes = !in_backquotes,
            // `2>&1` and `&>` are redirections.
            '&' if before.ends_with('>') || after.starts_with("&>") => {}
            ';' | '&' | '|' if depth == 0 && !in_backquotes => {
                let is_doubled = after.chars().nth(1) == Some(character);
                let (operator, rest) = after.split_at(if is_doubled { 2 } else { 1 });
                return (before.trim_end(), operator, rest);
            }
            _ => {}
        }
    }
    (line, "", "")
}

/// Returns a command without its redirections, and their targets.
pub(super) fn redirections(command: &str) -> (String, Vec<&str>) {
    let mut plain = String::new();
    let mut targets = Vec::new();
    let mut copied = 0;
    let is_arrow = |sign: &Sign| sign.role == Role::Bare && "<>".contains(sign.character);
    for Sign { offset, .. } in words::signs(command, Syntax::Shell).filter(is_arrow) {
        let Some((before, after)) = command.get(copied..offset).zip(command.get(offset..)) else { continue };
        let without_descriptor =
            [" 1", " 2", " &"].iter().find_map(|descriptor| before.strip_suffix(descriptor));
        plain.push_str(without_descriptor.unwrap_or(before));
        let after = after.trim_start_matches(['<', '>']).trim_start();
        let target = after.split(char::is_whitespace).next().unwrap_or_default();
        targets.push(target);
        copied = command.len() - after.len() + target.len();
    }
    plain.push_str(command.get(copied..).unwrap_or_default());
    (plain, targets)
}

/// Splits a shell assignment `NAME=VALUE`, unless a command follows it.
pub(super) fn assignment(command: &str) -> Option<(&str, &str)> {
    let (name, value) = command.strip_prefix("local ").unwrap_or(command).split_once('=')?;
    let is_whole = words::words(value, Syntax::Shell).len() < 2 || value.contains(['(', '`']);
    (is_identifier(name) && is_whole).then_some((name, value))
}

/// Expands `$NAME` and `${NAME}`, and splits the result into words. Fails on unknown variables and command substitutions.
pub(super) fn expand(text: &str, variables: &HashMap<String, String>) -> Result<Vec<String>, String> {
    if !words::is_balanced(text, Syntax::Shell) {
        return Err("a quotation continues in the next line".to_owned());
    }

    let mut expanded = String::new();
    let mut copied = 0;
    let is_active =
        |sign: &Sign| "$`".contains(sign.character) && matches!(sign.role, Role::Bare | Role::Quoted('"'));
    for Sign { offset, character, role } in words::signs(text, Syntax::Shell).filter(is_active) {
        let after = text.get(offset + 1..).unwrap_or_default();
        let braced = after.strip_prefix('{').and_then(|rest| rest.split_once('}')).map(|(name, _)| name);
        let name = braced.or_else(|| after.split(|next| !is_name_character(next)).next()).unwrap_or_default();
        let value = if character == '$' { variables.get(name) } else { None };
        let Some(value) = value else {
            return Err(if name.is_empty() || character == '`' {
                "only a shell can run this".to_owned()
            } else {
                format!("the value of ${name} is unknown")
            });
        };

        expanded.push_str(text.get(copied..offset).unwrap_or_default());
        for character in value.chars() {
            if "\"\\".contains(character) || (character == '\'' && role == Role::Bare) {
                expanded.push('\\');
            }
            expanded.push(character);
        }
        let syntax_length = if braced.is_some() { "${}".len() } else { "$".len() };
        copied = offset + syntax_length + name.len();
        if expanded.len() > MAX_EXPANDED {
            return Err("this command is too long".to_owned());
        }
    }
    expanded.push_str(text.get(copied..).unwrap_or_default());
    Ok(words::split(&expanded, Syntax::Shell))
}
