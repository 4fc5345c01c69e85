//! Sorts what a file may declare in any order, for `normalize=true`.
//!
//! Messages keep their order, since records name them by their positions. An enum keeps its first
//! value, since that is its default.

use std::collections::BTreeMap;

use super::descriptor::{Enum, Field, File, Message};
use super::options::MAP_ENTRY;

pub fn normalized(file: &File) -> File {
    let mut file = file.clone();
    sort_imports(&mut file);
    sort_declarations(&mut file.enums, &mut file.extensions);
    file.each_message(|_, message| sort_message(message));
    file.services.sort_by(|one, other| one.name.cmp(&other.name));
    for service in &mut file.services {
        service.methods.sort_by(|one, other| one.name.cmp(&other.name));
    }
    file
}

fn sort_imports(file: &mut File) {
    let unsorted = file.imports.clone();
    file.imports.sort();
    for marked in [&mut file.public_imports, &mut file.weak_imports] {
        for index in marked.iter_mut() {
            let name = &unsorted[*index as usize];
            *index = file.imports.partition_point(|other| other < name) as i32;
        }
        marked.sort();
    }
}

fn sort_declarations(enums: &mut [Enum], extensions: &mut [Field]) {
    extensions.sort_by_cached_key(|field| (field.extendee.clone(), field.number));
    enums.sort_by(|one, other| one.name.cmp(&other.name));
    for declared in enums {
        if let [_, others @ ..] = &mut declared.values[..] {
            others.sort_by_key(|value| value.number);
        }
        declared.reserved_ranges.sort_by_key(|range| range.start);
        declared.reserved_names.sort();
    }
}

fn sort_message(message: &mut Message) {
    sort_declarations(&mut message.enums, &mut message.extensions);
    message.fields.sort_by_key(|field| field.number);
    message.extension_ranges.sort_by_key(|range| range.start);
    message.reserved_ranges.sort_by_key(|range| range.start);
    message.reserved_names.sort();
    sort_oneofs(message);
    sort_map_entries(&mut message.messages);
}

/// Puts oneofs in the order of their first fields, and drops those that are made up for `optional`.
fn sort_oneofs(message: &mut Message) {
    let unsorted = std::mem::take(&mut message.oneofs);
    let mut new_indexes = BTreeMap::new();
    for field in &mut message.fields {
        field.oneof_index = field.oneof().map(|old| {
            *new_indexes.entry(old).or_insert_with(|| {
                message.oneofs.push(unsorted[old].clone());
                message.oneofs.len() as i32 - 1
            })
        });
    }
}

/// Sorts the entries of maps among the places that they have. No record names an entry.
fn sort_map_entries(messages: &mut [Message]) {
    let is_entry = |message: &&mut Message| MAP_ENTRY.read(&message.options) == Some(true);
    let mut places = Vec::from_iter(messages.iter_mut().filter(is_entry));
    let mut entries = Vec::from_iter(places.iter_mut().map(|place| std::mem::take(*place)));
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    places.into_iter().zip(entries).for_each(|(place, entry)| *place = entry);
}
