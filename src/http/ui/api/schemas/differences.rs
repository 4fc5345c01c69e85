//! The differences between two versions of a subject.

use serde_json::{Value, json};

use super::readable;
use super::subjects::{for_people, rows};
use crate::ui::api::Visitor;
use crate::ui::form::Form;
use crate::ui::problem::Result;
use hutong_client::registry::{Document, Reference, Which, diff};
use hutong_schema::{Difference, Schema};

/// How many unchanged lines are shown before and after a change.
const CONTEXT_LINES: usize = 6;

/// The `lines` that differ between the version `from` and a `version` of a `subject`. `backward`
/// says why the latter can't read what the former wrote, and `forward` the reverse.
pub fn between(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let subject = form.text("subject");
    let from = form.number("from")?;
    let to = form.number("version")?;
    let registry = readable::registry_for(visitor, subject)?;
    let read = |number| -> Result<_> {
        let document = registry.version(subject, Which::Number(number))?.document;
        let (text, schema) = for_people(registry, &document)?;
        let schema = schema.map_err(|why| format!("version {number} can't be compared: {why}"));
        Ok((with_references(text, &document), schema))
    };
    let (old_text, old) = read(from)?;
    let (new_text, new) = read(to)?;
    let mut answer = json!({ "from": from, "version": to });
    answer["lines"] = rows(around_changes(&diff::lines(&old_text, &new_text)).into_iter());
    match (old, new) {
        (Ok(old), Ok(new)) => {
            let rule = registry.compatibility(Some(subject));
            let policy = rule.map(|rule| rule.policy).unwrap_or_default();
            let obstacles = |reader: &Schema, writer| {
                rows(reader.can_read(writer, policy).into_iter().map(told))
            };
            answer["backward"] = obstacles(&new, &old);
            answer["forward"] = obstacles(&old, &new);
        }
        (Err(why), _) | (_, Err(why)) => answer["problem"] = why.into(),
    }
    Ok(answer)
}

fn told(Difference { path, rule, words }: Difference) -> Value {
    json!({ "path": path, "rule": rule, "words": words })
}

/// Adds a line for each reference, since two versions may differ in nothing else.
fn with_references(text: String, document: &Document) -> String {
    let lines = document.references.iter().map(|Reference { name, subject, version }| {
        format!("\nreference {name}: {subject}, version {version}")
    });
    text.trim_end().to_owned() + &String::from_iter(lines)
}

/// Replaces the unchanged lines that are far from a change by their number.
fn around_changes(lines: &[(char, String)]) -> Vec<Value> {
    let is_near = |at: &usize| {
        let near = at.saturating_sub(CONTEXT_LINES)..lines.len().min(at + CONTEXT_LINES + 1);
        lines[near].iter().any(|(sign, _)| *sign != ' ')
    };
    let marked = Vec::from_iter(lines.iter().enumerate().map(|(at, line)| (is_near(&at), line)));
    let mut shown = Vec::new();
    for run in marked.chunk_by(|(left, _), (right, _)| left == right) {
        match run {
            [(false, _), ..] => shown.push(json!({ "unchanged": run.len() })),
            _ => shown
                .extend(run.iter().map(|(_, (sign, text))| json!({ "sign": sign, "text": text }))),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_far_from_a_change_are_counted() {
        let sign = |at| if at == 20 { '+' } else { ' ' };
        let lines = Vec::from_iter((0..30).map(|at| (sign(at), at.to_string())));
        let shown = around_changes(&lines);
        assert_eq!(shown.len(), 2 * CONTEXT_LINES + 3);
        assert_eq!(shown[0], json!({ "unchanged": 20 - CONTEXT_LINES }));
        assert_eq!(shown[1 + CONTEXT_LINES], json!({ "sign": "+", "text": "20" }));
        assert_eq!(shown[shown.len() - 1], json!({ "unchanged": 9 - CONTEXT_LINES }));
        assert_eq!(around_changes(&lines[..20]), [json!({ "unchanged": 20 })]);
    }
}
