//! The command-line options that choose which topics, groups, ACLs and quotas a mirror copies and
//! compares.

use clap::Args;
use regex::RegexSet;
use serde_json::{Value, json};

use crate::patterns::whole_names;
use hutong_client::mirror::survey::TopicTraits;

/// The most bytes of encoded options that fit into a topic's setting `hutong.mirror.source`.
const NOTE_BYTES_MAX: usize = 900;

// The options that choose topics. This is no doc comment, because clap would show it instead of the
// command's own description.
#[derive(Clone, Debug, Default, Args)]
pub struct TopicChoice {
    /// Names of topics, or patterns for whole names such as 'shop[.].*' [default: all that don't
    /// begin with two underscores]
    #[arg(long, alias = "topic", value_name = "TOPIC,...", value_parser = names_or_patterns)]
    topics: Vec<RegexSet>,
    /// Leave out the topics with these names or patterns
    #[arg(long, value_name = "TOPIC,...", value_parser = names_or_patterns)]
    exclude: Vec<RegexSet>,
    /// Whether a mirror had names or patterns that were too long to be stored.
    #[arg(skip)]
    is_unknown: bool,
}

// The options that choose topics, groups, ACLs and quotas. This is no doc comment, because clap
// would show it instead of the command's own description.
#[derive(Clone, Debug, Default, Args)]
pub struct MirrorScope {
    #[command(flatten)]
    pub choice: TopicChoice,
    /// Leave out the offsets and settings of consumer groups and share groups
    #[arg(long)]
    pub no_groups: bool,
    /// Leave out the consumer groups and share groups with these ids or patterns
    #[arg(long, value_name = "GROUP,...", value_parser = names_or_patterns)]
    exclude_groups: Vec<RegexSet>,
    /// Leave out ACLs, and also copy closed topics into a cluster whose ACLs are off
    #[arg(long)]
    pub no_acls: bool,
    /// Leave out quotas
    #[arg(long)]
    pub no_quotas: bool,
}

impl MirrorScope {
    /// Whether the group with this id is mirrored, which it is unless `--exclude-groups` matches.
    pub fn has_group(&self, id: &str) -> bool {
        !is_in(&self.exclude_groups, id)
    }

    /// Encodes the options as JSON. A mirror stores this note in each topic that it creates, so
    /// that later commands know what was left out on purpose.
    pub fn to_note(&self) -> String {
        let TopicChoice { topics, exclude, .. } = &self.choice;
        let lists =
            [("topics", topics), ("exclude", exclude), ("exclude-groups", &self.exclude_groups)];
        let mut all = Value::Null;
        for (name, sets) in lists.into_iter().filter(|(_, sets)| !sets.is_empty()) {
            all[name] =
                sets.iter().flat_map(RegexSet::patterns).map(|pattern| bare(pattern)).collect();
        }
        let encode = |all: &Value| all.to_string().replace('@', "\\u0040");
        let flags = [("no-acls", self.no_acls), ("no-quotas", self.no_quotas)];
        let given = Vec::from_iter(flags.into_iter().filter(|(_, is_given)| *is_given));
        given.iter().for_each(|(name, _)| all[*name] = json!(true));
        if encode(&all).len() > NOTE_BYTES_MAX {
            all = given.into_iter().chain([("too-long", !self.choice.has_prefix(""))]).collect();
        }
        if all.is_null() { String::new() } else { encode(&all) }
    }

    /// Decodes the options that [`MirrorScope::to_note`] has encoded. An option that can't be
    /// decoded is ignored, so it excludes nothing.
    pub fn of_note(note: &str) -> MirrorScope {
        let all: Value =
            hutong_protocol::model::json::from_slice(note.as_bytes()).unwrap_or_default();
        let sets = |name: &str| {
            let patterns = serde_json::from_value::<Vec<String>>(all[name].clone()).ok();
            Vec::from_iter(patterns.and_then(|patterns| whole_names(patterns.into_iter()).ok()))
        };
        MirrorScope {
            choice: TopicChoice {
                topics: sets("topics"),
                exclude: sets("exclude"),
                is_unknown: all["too-long"] == true,
            },
            no_groups: false,
            exclude_groups: sets("exclude-groups"),
            no_acls: all["no-acls"] == true,
            no_quotas: all["no-quotas"] == true,
        }
    }
}

/// Whether one of these names or patterns matches.
pub fn is_in(sets: &[RegexSet], name: &str) -> bool {
    sets.iter().any(|set| set.is_match(name))
}

/// A pattern without the anchors that `whole_names` has added.
fn bare(pattern: &str) -> &str {
    &pattern["^(?:".len()..pattern.len() - ")$".len()]
}

/// Splits a pattern into the text with which each name that it matches begins, and the rest of the
/// pattern. The text may be shorter than it could be.
fn split_start(pattern: &str) -> (String, &str) {
    let mut start = String::new();
    let mut rest = pattern;
    while !pattern.contains('|') {
        let dot = ["\\.", "[.]"].iter().find_map(|dot| Some(('.', rest.strip_prefix(dot)?)));
        let letter = rest.chars().next().filter(|c| c.is_ascii_alphanumeric() || "_-".contains(*c));
        match dot.or(letter.map(|letter| (letter, &rest[1..]))) {
            Some((letter, after)) if !after.starts_with(['*', '+', '?', '{']) => {
                start.push(letter);
                rest = after;
            }
            _ => break,
        }
    }
    (start, rest)
}

fn starts_of(sets: &[RegexSet]) -> impl Iterator<Item = (String, &str)> {
    sets.iter().flat_map(RegexSet::patterns).map(|pattern| split_start(bare(pattern)))
}

impl TopicChoice {
    /// Whether every name with this prefix passes both `--topics` and `--exclude`. It is false if
    /// the patterns are too intricate to tell.
    pub fn has_prefix(&self, prefix: &str) -> bool {
        let has_all = |(start, rest): (String, &str)| rest == ".*" && prefix.starts_with(&start);
        let has_some = |(start, rest): (String, &str)| {
            start.starts_with(prefix) || !rest.is_empty() && prefix.starts_with(&start)
        };
        !self.is_unknown
            && (!self.has_names() || starts_of(&self.topics).any(has_all))
            && !starts_of(&self.exclude).any(has_some)
    }

    /// Whether the mirror that has stored this choice is known to copy a topic.
    pub fn surely_takes(&self, topic: TopicTraits<'_>) -> bool {
        !self.is_unknown && self.takes(topic)
    }

    /// Whether a topic is mirrored.
    pub fn takes(&self, topic: TopicTraits<'_>) -> bool {
        self.with_letters(topic, |name| self.has(name))
    }

    /// Whether `has` is true for a topic. An automatic topic for dead letters also comes with the
    /// topic of its jobs, and is excluded with it, since it has copies of those jobs.
    pub fn with_letters(&self, topic: TopicTraits<'_>, has: impl Fn(&str) -> bool) -> bool {
        let mut names = [topic.name].into_iter().chain(topic.jobs);
        !names.clone().any(|name| is_in(&self.exclude, name)) && names.any(has)
    }

    /// Whether the options choose a name. Topics that begin with two underscores are only mirrored
    /// if `--topics` names them.
    fn has(&self, name: &str) -> bool {
        self.allows(name) && (self.has_names() || !name.starts_with("__"))
    }

    /// Whether a topic passes both `--topics` and `--exclude`.
    pub fn allows(&self, name: &str) -> bool {
        self.includes(name) && !is_in(&self.exclude, name)
    }

    /// Whether `--topics` matches a topic, or isn't given.
    pub fn includes(&self, name: &str) -> bool {
        !self.has_names() || is_in(&self.topics, name)
    }

    /// Whether `--topics` is given.
    pub fn has_names(&self) -> bool {
        !self.topics.is_empty()
    }

    /// Returns the names and patterns of `--topics` that match none of the given topic names.
    pub fn unmatched<'a>(&self, names: impl Iterator<Item = &'a str> + Clone) -> Vec<String> {
        let of_set = self.topics.iter().flat_map(|set| {
            let mut left = Vec::from_iter(set.patterns().iter().map(Some));
            names.clone().flat_map(|name| set.matches(name)).for_each(|at| left[at] = None);
            left.into_iter().flatten()
        });
        of_set.map(|pattern| bare(pattern).replace("\\.", ".")).collect()
    }
}

/// Reads a list of names and patterns for whole names.
pub fn names_or_patterns(list: &str) -> Result<RegexSet, String> {
    // A comma in braces belongs to its pattern.
    let mut in_braces = false;
    let items = list.split(|letter| {
        in_braces = letter == '{' || in_braces && letter != '}';
        letter == ',' && !in_braces
    });
    let is_name = |item: &str| {
        item.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
    };
    let patterns = items.map(str::trim).filter(|item| !item.is_empty());
    let patterns =
        patterns.map(|item| if is_name(item) { item.replace('.', "\\.") } else { item.into() });
    let set = whole_names(patterns).map_err(|why| why.0)?;
    if set.is_empty() { Err("it names nothing".into()) } else { Ok(set) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_for_itself_and_a_pattern_for_whole_names() {
        let sets = |list| vec![names_or_patterns(list).unwrap()];
        let choice = TopicChoice {
            topics: sets("a.b, x{1,2},log-.*,"),
            exclude: sets("log-old"),
            is_unknown: false,
        };
        let all = ["a.b", "a-b", "xx", "xxx", "log-new", "log-old", "my-log-1"];
        let chosen = Vec::from_iter(all.into_iter().filter(|name| choice.has(name)));
        assert_eq!(chosen, ["a.b", "xx", "log-new"]);
        assert_eq!(choice.unmatched(["xx"].into_iter()), ["a.b", "log-.*"]);
        assert!(names_or_patterns("*").is_err() && names_or_patterns(" ").is_err());
    }

    #[test]
    fn a_prefix_is_only_chosen_if_all_its_names_are() {
        let sets = |list| Vec::from_iter(names_or_patterns(list));
        for (topics, exclude, chosen) in [
            ("", "", true),
            ("shop[.].*", "", true),
            ("a,sh.*", "shop,test-.*,shop-.*", true),
            ("shop.a", "", false),
            ("shop[.]a.*", "", false),
            ("shop[.].*x", "", false),
            ("", "shop.secret", false),
            ("", "sh.*", false),
            ("", ".*-secret", false),
            ("", "x?shop.*", false),
            ("", "test|shop[.]a", false),
            ("", "(?i)SHOP.*", false),
        ] {
            let choice =
                TopicChoice { topics: sets(topics), exclude: sets(exclude), is_unknown: false };
            assert_eq!(choice.has_prefix("shop."), chosen, "{topics} without {exclude}");
        }
    }

    #[test]
    fn options_that_are_too_long_to_store_choose_no_further_topic() {
        let topics = vec![names_or_patterns(&"a-long-name,".repeat(100)).unwrap()];
        let choice = TopicChoice { topics, ..TopicChoice::default() };
        let read = MirrorScope::of_note(
            &MirrorScope { choice, no_quotas: true, ..MirrorScope::default() }.to_note(),
        );
        assert!(read.no_quotas && !read.no_acls);
        assert!(
            !read.choice.has_prefix("")
                && !read.choice.surely_takes(TopicTraits { name: "other", jobs: None })
        );
    }
}
