//! The options that choose topics.

use clap::Args;
use regex::RegexSet;

use crate::cli::patterns::whole_names;

// This is no doc comment, because clap would show it instead of the command's own description.
#[derive(Clone, Debug, Args)]
pub struct Choice {
    /// Names of topics, or patterns for whole names such as 'shop[.].*' [default: all that don't
    /// begin with two underscores]
    #[arg(long, alias = "topic", value_name = "TOPIC,...", value_parser = names_or_patterns)]
    topics: Vec<RegexSet>,
    /// Leave out the topics with these names or patterns
    #[arg(long, value_name = "TOPIC,...", value_parser = names_or_patterns)]
    exclude: Vec<RegexSet>,
}

impl Choice {
    /// Whether a topic is chosen.
    pub fn has(&self, name: &str) -> bool {
        let is_in = |sets: &[RegexSet]| sets.iter().any(|set| set.is_match(name));
        let is_usual = self.topics.is_empty() && !name.starts_with("__");
        (is_usual || is_in(&self.topics)) && !is_in(&self.exclude)
    }

    /// The names and patterns that none of these topics has.
    pub fn unmatched<'a>(&self, names: impl Iterator<Item = &'a str> + Clone) -> Vec<String> {
        let of_set = self.topics.iter().flat_map(|set| {
            let mut left = Vec::from_iter(set.patterns().iter().map(Some));
            names.clone().flat_map(|name| set.matches(name)).for_each(|at| left[at] = None);
            left.into_iter().flatten()
        });
        of_set.map(|it| it["^(?:".len()..it.len() - ")$".len()].replace("\\.", ".")).collect()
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
    if set.is_empty() { Err("it names no topic".into()) } else { Ok(set) }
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
