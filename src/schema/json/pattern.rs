//! Measures a pattern before it is compiled. Matching takes linear time, but both that time and the
//! memory grow with the pattern's repetitions.

use jsonschema_regex::{Search, search_form, to_standard_regex};
use regex::{Regex, RegexBuilder};
use regex_syntax::ast::ErrorKind;
use regex_syntax::ast::parse::Parser;
use regex_syntax::hir::{Class, Hir, HirKind};

use super::limits::{PATTERN_BYTES_MAX, PATTERN_CACHE_BYTES, PATTERN_STATES_MAX};

/// The memory of one state, as `Pattern::states` counts them.
const STATE_BYTES: usize = 64;

/// The limit for the library's compiler. `PATTERN_STATES_MAX` is reached first.
pub const COMPILED_BYTES_MAX: usize = 2 * STATE_BYTES * PATTERN_STATES_MAX as usize;

/// What each pattern counts as, at least.
const STATES_MIN: u64 = 250;

/// What a class counts as if case is ignored: to fold a wide one takes milliseconds.
const FOLDED_CLASS_STATES: u64 = 5000;

/// The compiler recurses on groups and repetitions.
const NESTING_MAX: u32 = 50;

pub struct Pattern {
    /// The pattern in the syntax of the crate `regex`. There is none if it needs backtracking, or
    /// has syntax that only some languages know. Such a schema is valid, since clients check with
    /// the patterns of their own language.
    translated: Option<String>,
    /// About the states of its automaton.
    pub states: u64,
    /// The steps that one byte of a string can take.
    pub steps_per_byte: u64,
}

impl Pattern {
    /// Measures a pattern, and takes its states off `states_left`. An error continues a sentence
    /// about the pattern.
    pub fn measure(text: &str, states_left: &mut u64) -> Result<Pattern, String> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(format!("is longer than {PATTERN_BYTES_MAX} bytes: shorten it"));
        }
        let mut take = |states: u64| {
            *states_left = states_left.checked_sub(states).ok_or(
                "makes the schema's patterns too large: use fewer of them, or maxLength in place \
                 of counts such as {1,1000}",
            )?;
            Ok::<(), String>(())
        };
        take(STATES_MIN + parsing_cost(text))?;
        let Ok(translated) = to_standard_regex(text) else {
            return unsupported(text);
        };
        let mut parser = regex_syntax::ParserBuilder::new().nest_limit(NESTING_MAX).build();
        let Ok(tree) = parser.parse(&translated) else {
            return unsupported(text);
        };
        // The library counts characters for a pattern such as `^.{1,1000}$`, without an automaton.
        let is_counted = matches!(search_form(text, &translated), Some(Search::RepeatedClass(_)));
        let states = expanded(&tree, class_states);
        let positions = if is_counted { 0 } else { expanded(&tree, |_| 1) };
        take(if is_counted { 0 } else { states })?;
        let translated = Some(translated.into_owned());
        Ok(Pattern { translated, states, steps_per_byte: 1 + positions / 4 })
    }

    pub fn is_supported(&self) -> bool {
        self.translated.is_some()
    }

    /// Compiles it. That takes time in proportion to `states`.
    pub fn compile(&self) -> Option<Regex> {
        let mut builder = RegexBuilder::new(self.translated.as_ref()?);
        builder.size_limit(COMPILED_BYTES_MAX).dfa_size_limit(PATTERN_CACHE_BYTES).build().ok()
    }

    /// About the memory that it takes in a validator.
    pub fn bytes(&self) -> usize {
        let states = if self.steps_per_byte > 1 { self.states } else { 0 };
        STATE_BYTES * (STATES_MIN + states) as usize
    }
}

/// A pattern that can't be matched here, or an error if no language can read it.
fn unsupported(text: &str) -> Result<Pattern, String> {
    let error = Parser::new().parse(text).err();
    match error.as_ref().map(|error| error.kind()) {
        // With a class, the dialects differ on which brackets count.
        Some(kind @ (ErrorKind::GroupUnclosed | ErrorKind::GroupUnopened))
            if !text.contains('[') =>
        {
            Err(format!("has an {kind}: correct it"))
        }
        Some(kind @ ErrorKind::ClassUnclosed) if !text.contains(']') => {
            Err(format!("has an {kind}: correct it"))
        }
        _ => Ok(Pattern { translated: None, states: 0, steps_per_byte: 0 }),
    }
}

/// What it takes to parse a pattern, counted as states.
fn parsing_cost(text: &str) -> u64 {
    let count = |parts: &[&str]| parts.iter().map(|part| text.matches(part).count() as u64).sum();
    let ignores_case = text
        .split("(?")
        .skip(1)
        .any(|group| group.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i'));
    let classes: u64 = count(&["[", r"\p", r"\P", r"\S", r"\W", r"\D"]);
    // The translation starts again after each of these escapes.
    let restarts: u64 = count(&[r"\c", r"\0", r"\b"]);
    let length = text.len() as u64;
    length + restarts * length / 16 + u64::from(ignores_case) * classes * FOLDED_CLASS_STATES
}

/// The size of a pattern with its repetitions written out.
fn expanded(tree: &Hir, of_class: fn(&Class) -> u64) -> u64 {
    match tree.kind() {
        HirKind::Empty | HirKind::Look(_) => 1,
        HirKind::Literal(literal) => literal.0.len() as u64,
        HirKind::Class(class) => of_class(class),
        HirKind::Capture(group) => expanded(&group.sub, of_class).saturating_add(1),
        HirKind::Repetition(repetition) => {
            let times = repetition.max.unwrap_or(repetition.min).max(1);
            expanded(&repetition.sub, of_class).saturating_mul(times.into())
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().fold(0, |sum, part| sum.saturating_add(expanded(part, of_class)))
        }
    }
}

/// A range outside of ASCII takes several states, since the automaton reads UTF-8.
fn class_states(class: &Class) -> u64 {
    match class {
        Class::Unicode(class) => {
            1 + class.iter().map(|range| if range.end().is_ascii() { 1 } else { 4 }).sum::<u64>()
        }
        Class::Bytes(class) => 1 + class.ranges().len() as u64,
    }
}

/// Whether no string matches both patterns, as far as their first letters tell.
pub fn are_disjoint(left: &str, right: &str) -> bool {
    start(left).bytes().zip(start(right).bytes()).any(|(left, right)| left != right)
}

/// The letters with which each string starts that matches a pattern.
fn start(pattern: &str) -> &str {
    let Some(rest) = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')) else {
        return "";
    };
    let is_literal = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-".contains(byte);
    let length = rest.bytes().take_while(is_literal).count();
    let is_last_optional = rest[length..].starts_with(['?', '*', '{']);
    &rest[..length.saturating_sub(is_last_optional.into())]
}
