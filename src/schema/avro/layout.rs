//! Finds the types that take no bytes, once all definitions are known.
//!
//! It visits the types in the order in which the stored text defines them, which is each at its
//! first use. That can be deeper than the text that was read, where a definition may follow later.
//! So it also limits that depth, which bounds the recursion of `print`.

use super::types::{Kind, Type, TypeId, WrittenField};
use crate::limits::SCHEMA_DEPTH_MAX;

/// Sets `Type::is_empty` and `Record::written`. `roots` has the type of each text, in the order in
/// which they were read. Returns `None` if the definitions are nested too deeply.
pub fn complete(types: &mut [Type], roots: &[TypeId]) -> Option<()> {
    let mut is_visited = vec![false; types.len()];
    // A second definition of a name is dropped, but may have been the first to define another one.
    let mut all = roots.iter().copied().chain(0..types.len());
    all.try_for_each(|id| visit(types, &mut is_visited, id, 0))
}

/// `depth` is the number of objects and arrays of JSON around the type.
fn visit(types: &mut [Type], is_visited: &mut [bool], id: TypeId, depth: usize) -> Option<()> {
    if std::mem::replace(&mut is_visited[id], true) {
        return Some(());
    }
    if depth > SCHEMA_DEPTH_MAX {
        return None;
    }
    let (inner, levels) = match &types[id].kind {
        Kind::Array(inner) | Kind::Map(inner) => (vec![*inner], 1),
        Kind::Union(branches) => (branches.clone(), 1),
        Kind::Record(record) => (record.fields.values().map(|field| field.of_type).collect(), 3),
        _ => (Vec::new(), 0),
    };
    for inner in &inner {
        visit(types, is_visited, *inner, depth + levels)?;
    }
    // A record that is still being visited counts as not empty. That is right: either it contains
    // itself without end, or a union, an array or a map lies between.
    let fields = inner.into_iter().enumerate().filter(|(_, of_type)| !types[*of_type].is_empty);
    let written = fields.map(|(position, of_type)| WrittenField { position, of_type }).collect();
    let own = &mut types[id];
    own.is_empty = match &mut own.kind {
        Kind::Record(record) => {
            record.written = written;
            record.written.is_empty()
        }
        other => matches!(other, Kind::Null | Kind::Fixed(0, _)),
    };
    Some(())
}
