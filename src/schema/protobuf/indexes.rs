//! The indexes before a record's message, which say which message of the schema it is.
//!
//! They are zigzag varints: their count, and then the position of a message in the file, of one
//! that is nested in it, and so on. The entries of maps count, as in the descriptor. A count of
//! zero is short for the first message.

use prost::encoding::{decode_varint, encode_varint};

use super::descriptor::full_name;
use super::encoding::{from_zigzag, to_zigzag};
use super::limits::NESTING_MAX;
use super::mismatch::mismatch;
use super::types::{MessageType, Types};
use crate::terms::Mismatch;

/// Returns the message that the content's indexes name, and the bytes after them.
pub fn split<'a>(
    types: &'a Types,
    content: &'a [u8],
) -> Result<(&'a MessageType, &'a [u8]), Mismatch> {
    // Confluent's serializer for Java doesn't count entries if the schema's text has `map<K, V>`.
    follow(types, content, |parent| &parent.nested).or_else(|why| {
        follow(types, content, |parent| &parent.nested_without_entries).map_err(|_| why)
    })
}

fn follow<'a>(
    types: &'a Types,
    mut content: &'a [u8],
    counted: fn(&MessageType) -> &Vec<usize>,
) -> Result<(&'a MessageType, &'a [u8]), Mismatch> {
    let mut next = || {
        let number = decode_varint(&mut content).ok().map(from_zigzag);
        number.and_then(|number| usize::try_from(number).ok())
    };
    let no_indexes = || mismatch("the indexes of the message are missing after the schema's id");
    let count = next().filter(|count| *count <= NESTING_MAX).ok_or_else(no_indexes)?;
    let mut found: Option<&MessageType> = None;
    for _ in 0..count.max(1) {
        let index = if count == 0 { 0 } else { next().ok_or_else(no_indexes)? };
        let siblings = found.map_or(&types.outermost, counted);
        let message = siblings.get(index).map(|at| &types.messages[*at]);
        found = Some(message.filter(|message| !message.is_map_entry).ok_or_else(|| {
            let parent = found.map_or("the schema", |parent| &parent.name);
            mismatch(format!("{parent} has no message with the index {index}"))
        })?);
    }
    Ok((found.ok_or_else(no_indexes)?, content))
}

/// Finds a message of the schema's own file by its name, with or without the package, or else the
/// first one. Also returns its indexes.
pub fn find<'a>(
    types: &'a Types,
    package: &str,
    name: Option<&str>,
) -> Result<(&'a MessageType, Vec<u8>), Mismatch> {
    let own = &types.messages[..types.own_count];
    let is_usable = |at: &usize| own.get(*at).is_some_and(|message| !message.is_map_entry);
    let lookup = |name: &str| types.index_of(name.trim_start_matches('.')).filter(is_usable);
    let found = match name {
        Some(name) => lookup(name).or_else(|| lookup(&full_name(package, name))),
        None => Some(0).filter(is_usable),
    };
    let Some(wanted) = found else {
        let usable = own.iter().filter(|message| !message.is_map_entry);
        let names = Vec::from_iter(usable.take(10).map(|message| message.name.as_str()));
        return Err(mismatch(match name {
            Some(name) if !names.is_empty() => {
                format!("the schema has no message {name:.80}: name one like {}", names.join(", "))
            }
            _ => "the schema has no message: use another schema".into(),
        }));
    };
    Ok((&own[wanted], encode(&path_to(types, wanted))))
}

fn path_to(types: &Types, wanted: usize) -> Vec<usize> {
    let mut path = Vec::new();
    let mut siblings = &types.outermost;
    loop {
        // In `messages`, each message is followed by all that are nested in it.
        let index = siblings.partition_point(|at| *at <= wanted) - 1;
        path.push(index);
        if siblings[index] == wanted {
            return path;
        }
        siblings = &types.messages[siblings[index]].nested;
    }
}

fn encode(path: &[usize]) -> Vec<u8> {
    let path = if path == [0] { &[] } else { path };
    let mut bytes = Vec::new();
    for number in [&path.len()].into_iter().chain(path) {
        encode_varint(to_zigzag(*number as i64), &mut bytes);
    }
    bytes
}
