//! A client's regular expressions over topic names and transactional ids, in RE2's syntax. They
//! are compiled and run on a shard, so both the memory and the work are limited.
//!
//! Kafka uses RE2/J. This is the engine of the `regex` crate, which belongs to the same family:
//! without back references, look-around and backtracking. `\Q...\E` is rewritten. Topic names are
//! ASCII, so classes such as `\w` are ASCII, and `\p{...}` isn't supported.

use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, NFA, WhichCaptures};
use regex_automata::util::start;
use regex_automata::{Anchored, MatchKind};
use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::ast::{Ast, Flag, Flags, FlagsItemKind, GroupKind};
use regex_syntax::hir::translate::TranslatorBuilder;
use regex_syntax::hir::{Hir, Look};

use hutong_protocol::limits::{TOPIC_REGEX_BYTES_MAX, TOPIC_REGEX_COMPILED_BYTES_MAX};

/// How much [work](Pattern::work) the expressions of one request may cause.
pub(crate) const WORK_MAX: usize = 4 << 20;
/// How deep an expression may nest.
const DEPTH_MAX: u32 = 100;
const NEVER_FAILS: &str = "the automaton is built to start anchored, and never to give up";

/// A regular expression that must match whole names.
///
/// It is a lazy DFA, whose states are built while it runs. Most expressions soon have all the
/// states that they need, and then cost one lookup for each byte. Some need a new state for nearly
/// each byte.
#[derive(Debug)]
pub struct Pattern {
    automaton: DFA,
    states: Cache,
    /// The size of the largest state so far. It stands for the cost of computing one transition.
    state_bytes: usize,
    work: usize,
}

impl Pattern {
    /// Compiles an expression. An error is a clause that the caller puts at the end of its message.
    pub(crate) fn compile(text: &str) -> Result<Pattern, String> {
        if text.len() > TOPIC_REGEX_BYTES_MAX {
            let bytes = text.len();
            return Err(format!("it has {bytes} bytes and may have {TOPIC_REGEX_BYTES_MAX}"));
        }
        let whole = Hir::concat(vec![parse(&unquoted(text))?, Hir::look(Look::End)]);
        let max = TOPIC_REGEX_COMPILED_BYTES_MAX;
        let config = thompson::Config::new().utf8(false).which_captures(WhichCaptures::None);
        let nfa =
            NFA::compiler().configure(config.nfa_size_limit(Some(max))).build_from_hir(&whole);
        let nfa =
            nfa.map_err(|_| format!("compiled, it takes more than the {max} bytes it may"))?;
        let config = DFA::config().match_kind(MatchKind::All);
        let automaton = DFA::builder().configure(config).build_from_nfa(nfa);
        let automaton = automaton.map_err(|error| error.to_string())?;
        Ok(Pattern { states: automaton.create_cache(), automaton, state_bytes: 0, work: 0 })
    }

    /// Whether the expression matches a name.
    pub fn matches(&mut self, name: &str) -> bool {
        let Pattern { automaton, states, state_bytes, work } = self;
        let anchored = start::Config::new().anchored(Anchored::Yes);
        let mut state = automaton.start_state(states, &anchored).expect(NEVER_FAILS);
        for byte in name.bytes() {
            // No match is reported before the name's end, so only a dead state has a tag.
            if state.is_tagged() {
                return false;
            }
            let known = automaton.next_state_untagged(states, state, byte);
            if !known.is_unknown() {
                state = known;
                continue;
            }
            let before = states.memory_usage();
            state = automaton.next_state(states, state, byte).expect(NEVER_FAILS);
            *state_bytes = states.memory_usage().saturating_sub(before).max(*state_bytes);
            *work += *state_bytes;
        }
        automaton.next_eoi_state(states, state).expect(NEVER_FAILS).is_match()
    }

    /// The cost of building the automaton so far, in bytes of the states that were computed. A
    /// caller with many names stops at [`WORK_MAX`].
    pub(crate) fn work(&self) -> usize {
        self.work
    }
}

fn parse(text: &str) -> Result<Hir, String> {
    let parsed = ParserBuilder::new().nest_limit(DEPTH_MAX).build().parse(text);
    let mut tree = parsed.map_err(|error| error.kind().to_string())?;
    drop_unicode_flags(&mut tree);
    let mut translator = TranslatorBuilder::new().unicode(false).utf8(false).build();
    translator.translate(text, &tree).map_err(|error| error.kind().to_string())
}

/// Keeps `(?u)` from turning Unicode on. Folding the case of one wide class would then take
/// milliseconds, before any limit on the size applies.
fn drop_unicode_flags(tree: &mut Ast) {
    let drop_from = |flags: &mut Flags| {
        flags.items.retain(|item| item.kind != FlagsItemKind::Flag(Flag::Unicode));
    };
    match tree {
        Ast::Flags(set) => drop_from(&mut set.flags),
        Ast::Group(group) => {
            if let GroupKind::NonCapturing(flags) = &mut group.kind {
                drop_from(flags);
            }
            drop_unicode_flags(&mut group.ast);
        }
        Ast::Repetition(repetition) => drop_unicode_flags(&mut repetition.ast),
        Ast::Alternation(choices) => choices.asts.iter_mut().for_each(drop_unicode_flags),
        Ast::Concat(parts) => parts.asts.iter_mut().for_each(drop_unicode_flags),
        _ => {}
    }
}

/// Escapes the text between `\Q` and `\E`.
fn unquoted(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        if let Some(quoted) = from.strip_prefix("\\Q") {
            let (inside, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            out.push_str(&regex_syntax::escape(inside));
            rest = after;
        } else {
            // Copy the backslash with the character that it escapes, so that `\\Q` is a backslash
            // and a Q.
            let end = from.chars().take(2).map(char::len_utf8).sum();
            out.push_str(&from[..end]);
            rest = &from[end..];
        }
    }
    out + rest
}
