//! Checks of a file that must come before linking. The linker trusts a descriptor more than a
//! client deserves: it would panic at some faults, and report others once for each pair of parts.

use std::collections::BTreeSet;

use prost_types::field_descriptor_proto::{Label, Type};

use super::descriptor::{Enum, Field, File, Message, Range, full_name};
use super::limits::{NAME_BYTES_MAX, NAME_PARTS_MAX, RANGES_MAX};
use super::options::ALLOW_ALIAS;

pub fn file(file: &File) -> Result<(), String> {
    if !file.package.is_empty() {
        short(&file.package)?;
        file.package.split('.').try_for_each(|part| name("", part).map(drop))?;
    }
    imports(file)?;
    members(&file.package, &file.messages, &file.enums, &file.extensions)?;
    for service in &file.services {
        let scope = name(&file.package, &service.name)?;
        for method in &service.methods {
            name(&scope, &method.name)?;
            short(&method.input)?;
            short(&method.output)?;
        }
    }
    Ok(())
}

fn imports(file: &File) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for import in &file.imports {
        short(import)?;
        if import.is_empty() || !seen.insert(import) {
            return Err(format!("the import {import:?} is empty or repeated: remove it"));
        }
    }
    let mut marked = BTreeSet::new();
    for index in file.public_imports.iter().chain(&file.weak_imports) {
        if !usize::try_from(*index).is_ok_and(|at| at < file.imports.len() && marked.insert(at)) {
            return Err(damaged("a public or weak import"));
        }
    }
    Ok(())
}

fn members(
    scope: &str,
    messages: &[Message],
    enums: &[Enum],
    extensions: &[Field],
) -> Result<(), String> {
    messages.iter().try_for_each(|declared| message(scope, declared))?;
    for declared in enums {
        let own_name = name(scope, &declared.name)?;
        declared.values.iter().try_for_each(|value| name(scope, &value.name).map(drop))?;
        ranges(&own_name, declared.reserved_ranges.iter().collect(), 1)?;
    }
    extensions.iter().try_for_each(|extension| field(scope, extension, None))
}

fn message(scope: &str, message: &Message) -> Result<(), String> {
    let own_name = name(scope, &message.name)?;
    message.oneofs.iter().try_for_each(|oneof| name(&own_name, &oneof.name).map(drop))?;
    message.fields.iter().try_for_each(|declared| field(&own_name, declared, Some(message)))?;
    let all_ranges = message.reserved_ranges.iter().chain(&message.extension_ranges);
    if all_ranges.clone().any(|range| range.start < 1) {
        return Err(damaged(&own_name));
    }
    ranges(&own_name, all_ranges.collect(), 0)?;
    // The linker is given this one option, and panics if its declaration has another type.
    let declares_alias = |field: &Field| {
        let is_bool = field.kind() == Type::Bool && field.type_name.is_empty();
        field.number == ALLOW_ALIAS.number as i32 && is_bool && field.label() == Label::Optional
    };
    if own_name == "google.protobuf.EnumOptions" && !message.fields.iter().any(declares_alias) {
        return Err(format!("{own_name} belongs to descriptor.proto: choose another package"));
    }
    members(&own_name, &message.messages, &message.enums, &message.extensions)
}

/// Checks a field of the message `parent`, or else an extension.
fn field(scope: &str, field: &Field, parent: Option<&Message>) -> Result<(), String> {
    let own_name = name(scope, &field.name)?;
    short(&field.type_name)?;
    short(&field.extendee)?;
    short(&field.json_name)?;
    let has_type = match field.kind {
        Some(kind) => Type::try_from(kind).is_ok(),
        None => !field.type_name.is_empty(),
    };
    let oneofs = parent.map_or(0, |message| message.oneofs.len());
    let fits_oneof = field.oneof_index.is_none_or(|index| {
        usize::try_from(index).is_ok_and(|at| at < oneofs) && field.label() == Label::Optional
    });
    if !has_type || field.extendee.is_empty() != parent.is_some() {
        return Err(damaged(&own_name));
    }
    if !fits_oneof {
        return Err(format!("{own_name} can't be in its oneof: move it out, or remove its label"));
    }
    Ok(())
}

/// Checks that no number is in two ranges. `past_end` is 1 if ranges include their end, or else 0.
fn ranges(owner: &str, mut ranges: Vec<&Range>, past_end: i64) -> Result<(), String> {
    if ranges.len() > RANGES_MAX {
        return Err(format!("{owner} has more than {RANGES_MAX} ranges of numbers: join some"));
    }
    ranges.sort_by_key(|range| range.start);
    let mut free_from = i64::MIN;
    for range in ranges {
        let start = i64::from(range.start);
        let end = i64::from(range.end) + past_end;
        if start < free_from || end <= start {
            return Err(format!(
                "the range from {start} in {owner} is empty or overlaps another: correct it"
            ));
        }
        free_from = end;
    }
    Ok(())
}

/// Checks the name of a declaration, and returns its full name.
fn name(scope: &str, name: &str) -> Result<String, String> {
    let begins_well = name.starts_with(|first: char| !first.is_ascii_digit());
    if !begins_well || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        let shown = format!("{name:.80}");
        return Err(format!("{shown:?} is no name: use letters, digits and underscores"));
    }
    let full = full_name(scope, name);
    short(&full)?;
    Ok(full)
}

fn short(name: &str) -> Result<(), String> {
    let name = name.strip_prefix('.').unwrap_or(name);
    if name.len() > NAME_BYTES_MAX || name.split('.').count() > NAME_PARTS_MAX {
        return Err(format!(
            "the name that begins with {name:.80} has more than {NAME_BYTES_MAX} bytes or \
             {NAME_PARTS_MAX} parts: shorten it"
        ));
    }
    Ok(())
}

fn damaged(place: &str) -> String {
    format!("the descriptor of {place} is damaged: send what protoc has made")
}
