//! The order in which the printer writes the fields, messages and extensions of one scope.
//!
//! A map or a group declares a nested message at the place of its field. Records name messages by
//! their positions, so the text must declare all of them in the order of the descriptor.

use std::collections::HashMap;

use prost_types::field_descriptor_proto::{Label, Type};

use super::descriptor::{Field, Message, Oneof, camel_case};
use super::options::MAP_ENTRY;

/// What a file or a message declares.
pub struct DeclaredItems<'a> {
    /// The full name with a leading dot. It is empty for a file without a package.
    pub name: &'a str,
    pub fields: &'a [Field],
    pub oneofs: &'a [Oneof],
    pub messages: &'a [Message],
    pub extensions: &'a [Field],
}

/// A field or an extension.
pub struct FieldOrExtension<'a> {
    pub field: &'a Field,
    /// The index of the message that the field declares, as a map or a group.
    pub declares: Option<usize>,
}

pub enum Declaration<'a> {
    Field(FieldOrExtension<'a>),
    Oneof(&'a Oneof, Vec<FieldOrExtension<'a>>),
    /// The extensions of one message.
    Extend(&'a str, Vec<FieldOrExtension<'a>>),
    Message(&'a Message),
}

impl Declaration<'_> {
    /// The index of the first message that the block's fields declare.
    fn first_declared(&self) -> Option<usize> {
        match self {
            Declaration::Field(member) => member.declares,
            Declaration::Oneof(_, members) | Declaration::Extend(_, members) => {
                members.iter().find_map(|member| member.declares)
            }
            Declaration::Message(_) => None,
        }
    }
}

pub fn blocks<'a>(scope: &DeclaredItems<'a>) -> Vec<Declaration<'a>> {
    let names = scope.messages.iter().map(|message| message.name.as_str());
    let mut undeclared = Undeclared { scope, indexes: names.zip(0..).collect(), last_taken: None };
    let fields = field_blocks(&mut undeclared);
    let extensions = extend_blocks(&mut undeclared);

    // Each block gets the index of a message as its place. A block that declares none stays behind
    // the field before it, or ahead of the extension after it.
    let mut placed = Vec::new();
    let mut place = None;
    for block in fields {
        place = block.first_declared().or(place);
        placed.push((place, block));
    }
    let first_extension = placed.len();
    let mut place = Some(usize::MAX);
    for block in extensions.into_iter().rev() {
        place = block.first_declared().or(place);
        placed.push((place, block));
    }
    placed[first_extension..].reverse();
    let left = undeclared.indexes.into_values();
    placed.extend(left.map(|at| (Some(at), Declaration::Message(&scope.messages[at]))));
    placed.sort_by_key(|(place, _)| *place);
    placed.into_iter().map(|(_, block)| block).collect()
}

fn field_blocks<'a>(undeclared: &mut Undeclared<'_, 'a>) -> Vec<Declaration<'a>> {
    let scope = undeclared.scope;
    let mut blocks = Vec::new();
    let mut blocks_of_oneofs = HashMap::new();
    for field in scope.fields {
        let member = undeclared.member(field);
        let Some(oneof) = field.oneof() else {
            blocks.push(Declaration::Field(member));
            continue;
        };
        let at = *blocks_of_oneofs.entry(oneof).or_insert_with(|| {
            blocks.push(Declaration::Oneof(&scope.oneofs[oneof], Vec::new()));
            blocks.len() - 1
        });
        if let Declaration::Oneof(_, members) = &mut blocks[at] {
            members.push(member);
        }
    }
    blocks
}

fn extend_blocks<'a>(undeclared: &mut Undeclared<'_, 'a>) -> Vec<Declaration<'a>> {
    let mut blocks = Vec::new();
    for field in undeclared.scope.extensions {
        let member = undeclared.member(field);
        match blocks.last_mut() {
            // Another message may have to come before a group, so each begins a block.
            Some(Declaration::Extend(extendee, members))
                if *extendee == field.extendee && member.declares.is_none() =>
            {
                members.push(member);
            }
            _ => blocks.push(Declaration::Extend(&field.extendee, vec![member])),
        }
    }
    blocks
}

/// The messages of a scope that no field has declared so far.
struct Undeclared<'s, 'a> {
    scope: &'s DeclaredItems<'a>,
    indexes: HashMap<&'a str, usize>,
    last_taken: Option<usize>,
}

impl<'a> Undeclared<'_, 'a> {
    fn member(&mut self, field: &'a Field) -> FieldOrExtension<'a> {
        FieldOrExtension { field, declares: self.take_type_of(field) }
    }

    fn take_type_of(&mut self, field: &Field) -> Option<usize> {
        let name = field.type_name.strip_prefix(self.scope.name)?.strip_prefix('.')?;
        let at = *self.indexes.get(name)?;
        // An entry that `map` would declare out of order is printed as a message, with its option.
        let is_map = is_map_of(field, &self.scope.messages[at]) && Some(at) > self.last_taken;
        if !is_map && field.kind() != Type::Group {
            return None;
        }
        self.last_taken = Some(at);
        self.indexes.remove(name)
    }
}

/// Whether `map<K, V>` would make exactly this field and this message.
fn is_map_of(field: &Field, entry: &Message) -> bool {
    let parts = entry.fields.iter().map(|part| (part.name.as_str(), part.number, part.kind()));
    field.label() == Label::Repeated
        && field.extendee.is_empty()
        && entry.name == camel_case(&format!("_{}", field.name)) + "Entry"
        && MAP_ENTRY.read(&entry.options) == Some(true)
        && entry.messages.is_empty()
        && entry.enums.is_empty()
        && matches!(
            Vec::from_iter(parts.take(3))[..],
            [("key", 1, _), ("value", 2, kind)] if kind != Type::Group
        )
}
