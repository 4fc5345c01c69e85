//! Kafka's `ssl.principal.mapping.rules`, which turn a certificate's subject into a user's name.
//!
//! A rule is `RULE:pattern/replacement/`, with `L` or `U` behind it for lower or upper case, or
//! `DEFAULT`. Commas divide the rules and also occur inside them, so one rule is read at a time.

use std::str::FromStr;

use regex::bytes::{Regex, RegexBuilder};

use super::names::is_user_name;

const AS_WRITTEN: &str = "write RULE:pattern/replacement/ or DEFAULT, with commas in between";

/// A list of rules. The first one that matches a whole subject decides.
#[derive(Clone, Debug)]
pub struct MappingRules(Vec<MappingRule>);

#[derive(Clone, Debug)]
enum MappingRule {
    /// The subject is the name.
    Default,
    /// The replacement is in the syntax of the `regex` crate.
    Replace { pattern: Regex, replacement: String, case: Case },
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Same,
    Lower,
    Upper,
}

impl Default for MappingRules {
    fn default() -> MappingRules {
        MappingRules(vec![MappingRule::Default])
    }
}

impl MappingRules {
    /// The name of the user with this subject, without `User:`.
    ///
    /// # Errors
    /// A sentence for the log, if no rule matches or the result can't be a user's name.
    pub fn user_of(&self, subject: &str) -> Result<String, String> {
        match self.0.iter().find_map(|rule| rule.apply(subject)) {
            Some(user) if is_user_name(&user) => Ok(user),
            Some(user) => {
                Err(format!("the subject {subject:?} gives {user:?}, which can't be a user's name"))
            }
            None => Err(format!(
                "no rule of --ssl-principal-mapping-rules matches the subject {subject:?}"
            )),
        }
    }
}

impl MappingRule {
    fn apply(&self, subject: &str) -> Option<String> {
        let MappingRule::Replace { pattern, replacement, case } = self else {
            return Some(subject.to_string());
        };
        let mut user = Vec::new();
        pattern.captures(subject.as_bytes())?.expand(replacement.as_bytes(), &mut user);
        // A group may end inside a character. The empty name is refused, and no later rule counts.
        let user = String::from_utf8(user).unwrap_or_default();
        Some(match case {
            Case::Same => user,
            Case::Lower => user.to_lowercase(),
            Case::Upper => user.to_uppercase(),
        })
    }

    /// Reads the rule at the beginning of a text. Returns the rest too.
    fn read(text: &str) -> Result<(MappingRule, &str), String> {
        if let Some(rest) = text.strip_prefix("DEFAULT") {
            return Ok((MappingRule::Default, rest));
        }
        let (pattern, rest) = text.strip_prefix("RULE:").and_then(up_to_slash).ok_or(AS_WRITTEN)?;
        let (replacement, rest) = up_to_slash(rest).ok_or(AS_WRITTEN)?;
        let (case, rest) = match rest.split_at_checked(1) {
            Some(("L", rest)) => (Case::Lower, rest),
            Some(("U", rest)) => (Case::Upper, rest),
            _ => (Case::Same, rest),
        };
        let pattern = compile(pattern)?;
        let replacement = translate(replacement, &pattern)?;
        Ok((MappingRule::Replace { pattern, replacement, case }, rest))
    }
}

impl FromStr for MappingRules {
    type Err = String;

    fn from_str(text: &str) -> Result<MappingRules, String> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while rules.is_empty() || !rest.is_empty() {
            let wrong = |why: &str| format!("rule {} can't be used: {why}", rules.len() + 1);
            let (rule, behind) = MappingRule::read(rest).map_err(|why| wrong(&why))?;
            rest = match behind.trim_start() {
                "" => "",
                behind => behind.strip_prefix(',').ok_or_else(|| wrong(AS_WRITTEN))?.trim_start(),
            };
            rules.push(rule);
        }
        Ok(MappingRules(rules))
    }
}

/// Splits a text at its first slash that isn't escaped. All escapes stay as they are.
fn up_to_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

/// Compiles a pattern for whole subjects. Classes such as `\w` are ASCII, as in Java.
fn compile(pattern: &str) -> Result<Regex, String> {
    // In Java, `\<` and `\>` are these characters. Here they would be the ends of words.
    let parts = pattern.split(r"\\").map(|part| part.replace(r"\<", "<").replace(r"\>", ">"));
    let pattern = parts.collect::<Vec<_>>().join(r"\\");
    let build = |text: &str| {
        RegexBuilder::new(text).unicode(false).build().map_err(|error| {
            // Only the last line of the message says what is wrong.
            let message = error.to_string();
            let why = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
            format!("{why}; change its pattern")
        })
    };
    // "a)|(b" is invalid alone, but would be valid inside the parentheses below.
    build(&pattern)?;
    build(&format!(r"\A(?:{pattern})\z"))
}

/// Translates a replacement from Java's syntax, in which `$1a` is group 1 and a letter.
fn translate(replacement: &str, pattern: &Regex) -> Result<String, String> {
    let mut out = String::new();
    let mut chars = replacement.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some('$') => out.push_str("$$"),
                escaped => out.extend(escaped),
            },
            '$' => {
                let (group, rest) = group_at(chars.as_str(), pattern).ok_or(
                    "a $ in its replacement names no group of its pattern; write \\$ for the sign",
                )?;
                out.push_str(&format!("${{{group}}}"));
                chars = rest.chars();
            }
            _ => out.push(c),
        }
    }
    Ok(out)
}

/// The number of the group that a text names first, and the rest of the text.
fn group_at<'a>(text: &'a str, pattern: &Regex) -> Option<(usize, &'a str)> {
    if let Some(named) = text.strip_prefix('{') {
        let (name, rest) = named.split_once('}')?;
        return Some((pattern.capture_names().position(|group| group == Some(name))?, rest));
    }
    // As many digits count as still give the number of a group.
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (1..=digits).rev().find_map(|end| {
        let group = text[..end].parse().ok().filter(|group| *group < pattern.captures_len())?;
        Some((group, &text[end..]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(rules: &str, subject: &str) -> Result<String, String> {
        rules.parse::<MappingRules>().unwrap().user_of(subject)
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_decides() {
        let rules = "RULE:^CN=(.*?),OU=tills$/$1/L ,\n RULE:CN=(\\w+),O=(\\w+)/$1@$2/U,DEFAULT";
        for (subject, name) in [
            ("CN=J\u{dc}rgen,OU=tills", "j\u{fc}rgen"),
            ("CN=bob,O=shop", "BOB@SHOP"),
            ("CN=bob,O=shop,C=NL", "CN=bob,O=shop,C=NL"),
            ("L=x,CN=bob,O=shop", "L=x,CN=bob,O=shop"),
        ] {
            assert_eq!(user(rules, subject).unwrap(), name);
        }
        assert_eq!(MappingRules::default().user_of("CN=a,O=b").unwrap(), "CN=a,O=b");
    }

    #[test]
    fn escapes_and_groups_mean_what_they_mean_in_java() {
        for (rules, subject, name) in [
            (r"RULE:CN=(\w+)\/(\w+)/$2\/$1/", "CN=a/b", "b/a"),
            (r"RULE:CN=(\w+)\\, (\w+)/$2_$1/", r"CN=Doe\, Jo", "Jo_Doe"),
            (r"RULE:CN=\\\<(\w+)\\>/$1/", r"CN=\<a\>", "a"),
            (r"RULE:CN=(\w+)/$10\$1\\/", "CN=a", r"a0$1\"),
            (r"RULE:(?i)cn=(?<who>\w+)(,.*)?/${who}$2x/", "CN=a", "ax"),
            (r"RULE:CN=a,DEFAULT/b/", "CN=a,DEFAULT", "b"),
        ] {
            assert_eq!(user(rules, subject).unwrap(), name, "{rules}");
        }
    }

    /// CVE-2026-128424: without its escape, the dot would match any character.
    #[test]
    fn a_pattern_keeps_its_escapes() {
        let rules = r"RULE:CN=(\w+)\.shop/$1/";
        assert_eq!(user(rules, "CN=admin.shop").unwrap(), "admin");
        assert!(user(rules, "CN=admin-shop").unwrap_err().contains("no rule"));
    }

    #[test]
    fn a_result_that_can_not_be_a_name_is_refused_and_not_passed_on() {
        for subject in ["CN=", "CN=*", "CN=ANONYMOUS", "CN=a\u{1b}b"] {
            let said = user("RULE:CN=(.*)/$1/,DEFAULT", subject).unwrap_err();
            assert!(said.contains("can't be a user's name") && !said.contains('\u{1b}'), "{said}");
        }
    }

    #[test]
    fn a_rule_that_can_not_be_followed_is_refused_by_name() {
        for (rules, part) in [
            ("", "rule 1"),
            ("DEFAULT,RULE:a/b", "rule 2"),
            ("RULE:a/b/X", "RULE:pattern/replacement/"),
            ("RULE:(?!a).*/b/", "look-around"),
            (r"RULE:(a)\1/b/", "backreferences"),
            ("RULE:a)|(b/c/", "unopened"),
            ("RULE:(a)/$2/", "no group"),
        ] {
            let said = rules.parse::<MappingRules>().unwrap_err();
            assert!(said.contains(part), "{rules}: {said}");
        }
    }
}
