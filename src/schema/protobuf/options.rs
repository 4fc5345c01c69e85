//! Encodes the options of `.proto` text as protoc does, so that text and descriptor get one id.
//!
//! Few options have a meaning for records. So one that isn't declared, or whose value doesn't fit,
//! is no fault: it stays in the file as it was written.

use std::collections::HashSet;

use prost::Message;
use prost::encoding::{WireType, bool as bool_field, message as message_field};
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};
use prost_types::UninterpretedOption;

use super::descriptor::{File, Owner, full_name};
use super::encoding::raw_fields;
use super::limits::OPTION_NAME_PARTS_MAX;

/// A standard option that is true or false.
#[derive(Clone, Copy)]
pub struct Flag {
    owner: Owner,
    pub number: u32,
}

pub const ALLOW_ALIAS: Flag = Flag { owner: Owner::Enum, number: 2 };
pub const MAP_ENTRY: Flag = Flag { owner: Owner::Message, number: 7 };
pub const PACKED: Flag = Flag { owner: Owner::Field, number: 2 };
/// The field that holds options as they were written, in each message of options.
const AS_WRITTEN: u32 = 999;

impl Flag {
    pub fn read(self, options: &[u8]) -> Option<bool> {
        let found = raw_fields(options).filter(|field| field.number == self.number).last()?;
        (found.wire_type == WireType::Varint).then_some(found.bits != 0)
    }
}

/// Removes all options but one.
pub fn keep_only(file: &mut File, flag: Flag) {
    file.each_options(|_, owner, options| {
        let is_set = owner == flag.owner && flag.read(options) == Some(true);
        options.clear();
        if is_set {
            bool_field::encode(flag.number, &true, options);
        }
    });
}

/// The options that aren't encoded.
pub fn as_written(options: &[u8]) -> impl Iterator<Item = UninterpretedOption> {
    let found = raw_fields(options).filter(|field| field.number == AS_WRITTEN);
    found.filter_map(|field| UninterpretedOption::decode(field.bytes).ok())
}

/// Encodes the options that `pool` declares. The file's text must have passed the scanner.
pub fn interpret(file: &mut File, pool: &DescriptorPool) {
    file.each_options(|scope, owner, options| {
        if as_written(options).next().is_some()
            && let Some(declared) = pool.get_message_by_name(&owner.options_type())
        {
            *options = interpreted(options, scope, declared);
        }
    });
}

fn interpreted(options: &[u8], scope: &str, declared: MessageDescriptor) -> Vec<u8> {
    let mut result = Vec::new();
    let mut left = Vec::new();
    for field in raw_fields(options).filter(|field| field.number != AS_WRITTEN) {
        field.encode(&mut result);
    }
    // Merging joins `(a).b = 1` and `(a).c = 2`, and puts the options in the order of numbers.
    let mut merged = DynamicMessage::new(declared.clone());
    // The values of a repeated option keep their order only if all after a left one are left too.
    let mut left_names = HashSet::new();
    for option in as_written(options) {
        let name = option.name.first().map(|part| part.name_part.clone());
        let is_merged = !left_names.contains(&name)
            && text_format(&option, scope, declared.parent_pool())
                .and_then(|text| DynamicMessage::parse_text_format(declared.clone(), &text).ok())
                .is_some_and(|one| merged.merge(&one.encode_to_vec()[..]).is_ok());
        if !is_merged {
            message_field::encode(AS_WRITTEN, &option, &mut left);
            left_names.insert(name);
        }
    }
    [result, merged.encode_to_vec(), left].concat()
}

/// Turns `(a).b = 1` into `[package.a] { b: 1 }`.
fn text_format(option: &UninterpretedOption, scope: &str, pool: &DescriptorPool) -> Option<String> {
    let is_special = option.name.first()?.name_part == "uninterpreted_option";
    if is_special || option.name.len() > OPTION_NAME_PARTS_MAX {
        return None;
    }
    let mut names = Vec::new();
    for part in &option.name {
        names.push(match part.is_extension {
            true => format!("[{}]", extension_name(&part.name_part, scope, pool)?),
            false => part.name_part.clone(),
        });
    }
    let value = written_value(option, |bytes| format!("\"{}\"", bytes.escape_ascii()));
    Some(format!("{}: {value}{}", names.join(" { "), " }".repeat(names.len() - 1)))
}

/// Looks for an extension from the innermost scope outward, and returns its full name.
fn extension_name(name: &str, scope: &str, pool: &DescriptorPool) -> Option<String> {
    let scope = if name.starts_with('.') { "" } else { scope };
    let outer = scope.rmatch_indices('.').map(|(at, _)| &scope[..at]);
    let mut scopes = [scope].into_iter().chain(outer).chain([""]);
    let found = scopes.find_map(|scope| pool.get_extension_by_name(&full_name(scope, name)))?;
    Some(found.full_name().into())
}

/// The text of an option's value. `quoted` writes a string.
pub fn written_value(option: &UninterpretedOption, quoted: fn(&[u8]) -> String) -> String {
    (option.identifier_value.clone())
        .or_else(|| option.positive_int_value.map(|number| number.to_string()))
        .or_else(|| option.negative_int_value.map(|number| number.to_string()))
        .or_else(|| option.double_value.map(float_text))
        .or_else(|| option.string_value.as_deref().map(quoted))
        .unwrap_or_else(|| format!("{{ {} }}", option.aggregate_value()))
}

/// A float as the value of an option.
pub fn float_text(number: impl std::fmt::Debug) -> String {
    // The parser takes no `-inf` here. Like protoc, it reads a huge number as infinite.
    format!("{number:?}").to_lowercase().replace("-inf", "-1e999")
}
