//! The options that choose what is copied and compared.

use clap::Args;
use regex::RegexSet;
use serde_json::{Value, json};

use crate::cli::patterns::whole_names;

// This is no doc comment, because clap would show it instead of the command's own description.
#[derive(Clone, Debug, Default, Args)]
pub struct Choice {
    /// Names of topics, or patterns for whole names such as 'shop[.].*' [default: all that don't
    /// begin with two underscores]
    #[arg(long, alias = "topic", value_name = "TOPIC,...", value_parser = names_or_patterns)]
    topics: Vec<RegexSet>,
    /// Leave out the topics with these names or patterns
    #[arg(long, value_name = "TOPIC,...", value_parser = names_or_patterns)]
    exclude: Vec<RegexSet>,
}

// This is no doc comment either.
#[derive(Clone, Debug, Default, Args)]
pub struct Scope {
    #[command(flatten)]
    pub choice: Choice,
    /// Leave out the offsets and settings of groups
    #[arg(long)]
    pub no_groups: bool,
    /// Leave out the groups with these ids or patterns
    #[arg(long, value_name = "GROUP,...", value_parser = names_or_patterns)]
    exclude_groups: Vec<RegexSet>,
    /// Leave out ACLs
    #[arg(long)]
    pub no_acls: bool,
    /// Leave out quotas
    #[arg(long)]
    pub no_quotas: bool,
}

impl Scope {
    /// Whether a group is chosen.
    pub fn has_group(&self, id: &str) -> bool {
        !is_in(&self.exclude_groups, id)
    }

    /// What a new copy notes, so that later commands know what was left out on purpose.
    pub fn to_note(&self) -> String {
        let Choice { topics, exclude } = &self.choice;
        let lists =
            [("topics", topics), ("exclude", exclude), ("exclude-groups", &self.exclude_groups)];
        let mut all = Value::Null;
        for (name, sets) in lists.into_iter().filter(|(_, sets)| !sets.is_empty()) {
            all[name] = sets.iter().flat_map(RegexSet::patterns).map(|it| bare(it)).collect();
        }
        let flags = [("no-acls", self.no_acls), ("no-quotas", self.no_quotas)];
        flags.into_iter().filter(|it| it.1).for_each(|(name, _)| all[name] = json!(true));
        if all.is_null() { String::new() } else { all.to_string().replace('@', "\\u0040") }
    }

    /// Reads such a note. What can't be read leaves nothing out.
    pub fn of_note(note: &str) -> Scope {
        let all: Value = serde_json::from_str(note).unwrap_or_default();
        let sets = |name: &str| {
            let patterns = serde_json::from_value::<Vec<String>>(all[name].clone()).ok();
            Vec::from_iter(patterns.and_then(|it| whole_names(it.into_iter()).ok()))
        };
        Scope {
            choice: Choice { topics: sets("topics"), exclude: sets("exclude") },
            no_groups: false,
            exclude_groups: sets("exclude-groups"),
            no_acls: all["no-acls"] == true,
            no_quotas: all["no-quotas"] == true,
        }
    }
}

fn is_in(sets: &[RegexSet], name: &str) -> bool {
    sets.iter().any(|set| set.is_match(name))
}

/// A pattern without the anchors that `whole_names` has added.
fn bare(pattern: &str) -> &str {
    &pattern["^(?:".len()..pattern.len() - ")$".len()]
}

impl Choice {
    /// Whether a topic is chosen.
    pub fn has(&self, name: &str) -> bool {
        self.allows(name) && (self.has_names() || !name.starts_with("__"))
    }

    /// Whether no option leaves a topic out.
    pub fn allows(&self, name: &str) -> bool {
        self.includes(name) && !is_in(&self.exclude, name)
    }

    /// Whether `--topics` doesn't leave a topic out.
    pub fn includes(&self, name: &str) -> bool {
        !self.has_names() || is_in(&self.topics, name)
    }

    /// Whether `--topics` is given.
    pub fn has_names(&self) -> bool {
        !self.topics.is_empty()
    }

    /// The names and patterns that none of these topics has.
    pub fn unmatched<'a>(&self, names: impl Iterator<Item = &'a str> + Clone) -> Vec<String> {
        let of_set = self.topics.iter().flat_map(|set| {
            let mut left = Vec::from_iter(set.patterns().iter().map(Some));
            names.clone().flat_map(|name| set.matches(name)).for_each(|at| left[at] = None);
            left.into_iter().flatten()
        });
        of_set.map(|it| bare(it).replace("\\.", ".")).collect()
    }
}

fn names_or_patterns(list: &str) -> Result<RegexSet, String> {
    // A comma in braces belongs to its pattern.
    let mut in_braces = false;
    let items = list.split(|letter| {
        in_braces = letter == '{' || in_braces && letter != '}';
        letter == ',' && !in_braces
    });
    let is_name = |it: &str| it.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
    let patterns = items.map(str::trim).filter(|it| !it.is_empty());
    let patterns = patterns.map(|it| if is_name(it) { it.replace('.', "\\.") } else { it.into() });
    let set = whole_names(patterns).map_err(|why| why.0)?;
    if set.is_empty() { Err("it names nothing".into()) } else { Ok(set) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_for_itself_and_a_pattern_for_whole_names() {
        let sets = |list| vec![names_or_patterns(list).unwrap()];
        let choice = Choice { topics: sets("a.b, x{1,2},log-.*,"), exclude: sets("log-old") };
        let all = ["a.b", "a-b", "xx", "xxx", "log-new", "log-old", "my-log-1"];
        let chosen = Vec::from_iter(all.into_iter().filter(|it| choice.has(it)));
        assert_eq!(chosen, ["a.b", "xx", "log-new"]);
        assert_eq!(choice.unmatched(["xx"].into_iter()), ["a.b", "log-.*"]);
        assert!(names_or_patterns("*").is_err() && names_or_patterns(" ").is_err());
    }
}
