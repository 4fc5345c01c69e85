//! Words the faults that `compare` has found, each with its field, its rule and a cure. The rules
//! have the names that Java's Avro gives them.

use rustc_hash::FxHashSet;

use super::compare::{Fault, Faults, Stop, TypePair, compare};
use super::syntax::{quote, shorten};
use super::types::{Kind, Type, TypeId, some_of};
use crate::limits::{COMPARISON_STEPS_MAX, DIFFERENCES_MAX};
use crate::terms::Difference;

/// A longer path loses its start.
const PATH_CHARS_MAX: usize = 200;

pub fn differences(reader: &[Type], writer: &[Type], root: TypePair) -> Vec<Difference> {
    match compare(reader, writer, root) {
        Ok(faults) => Explainer { reader, writer }.all(&faults, root),
        Err(Stop::Ambiguous { reader: id, position }) => {
            let name = field_name(&reader[id], position);
            let words = format!(
                "the name and the aliases of the field {} of the reader's {} match more than once \
                 among the writer's fields: remove an alias",
                quote(name),
                reader[id]
            );
            vec![Difference { path: shorten(name), rule: "AMBIGUOUS_FIELD_ALIAS", words }]
        }
        Err(Stop::TooComplex) => {
            let words = format!(
                "comparing the schemas takes more than {COMPARISON_STEPS_MAX} steps, or goes too \
                 deep: use smaller unions, or set the subject's compatibility to NONE"
            );
            vec![Difference { path: String::new(), rule: "TOO_COMPLEX", words }]
        }
    }
}

struct Explainer<'a> {
    reader: &'a [Type],
    writer: &'a [Type],
}

impl Explainer<'_> {
    /// Goes through the faults in the order of the fields. A named type is explained only once.
    fn all(&self, faults: &Faults, root: TypePair) -> Vec<Difference> {
        let mut differences = Vec::new();
        let mut explained = FxHashSet::from_iter([root]);
        let mut stack = vec![(root, String::new(), faults[&root].iter())];
        while let Some((pair, path, rest)) = stack.last_mut()
            && differences.len() < DIFFERENCES_MAX
        {
            let Some(fault) = rest.next() else {
                stack.pop();
                continue;
            };
            let path = self.path_of(*fault, *pair, path);
            match *fault {
                Fault::InField { pair: inner, .. } | Fault::Inside(inner) => {
                    // Fields share the primitive types, but each one is a difference of its own.
                    if self.reader[inner.reader].named.is_none() || explained.insert(inner) {
                        stack.push((inner, path, faults[&inner].iter()));
                    }
                }
                own => differences.push(self.difference(own, *pair, path)),
            }
        }
        differences
    }

    /// A path such as `items[].price`, or `labels{}` for the values of a map.
    fn path_of(&self, fault: Fault, pair: TypePair, outer: &str) -> String {
        let reader = &self.reader[pair.reader];
        let writer = &self.writer[pair.writer];
        let path = match (fault, &reader.kind, &writer.kind) {
            (Fault::NoDefault { position } | Fault::InField { position, .. }, ..) => {
                let dot = if outer.is_empty() { "" } else { "." };
                format!("{outer}{dot}{}", shorten(field_name(reader, position)))
            }
            (Fault::Inside(_), Kind::Array(_), Kind::Array(_)) => {
                format!("{outer}[]")
            }
            (Fault::Inside(_), Kind::Map(_), Kind::Map(_)) => {
                format!("{outer}{{}}")
            }
            _ => return outer.into(),
        };
        match path.char_indices().nth_back(PATH_CHARS_MAX) {
            Some((start, _)) => format!("…{}", &path[start..]),
            None => path,
        }
    }

    fn difference(&self, fault: Fault, pair: TypePair, path: String) -> Difference {
        let reader = &self.reader[pair.reader];
        let writer = &self.writer[pair.writer];
        let place = if path.is_empty() { String::new() } else { format!("in the field {path}, ") };
        let (rule, words) = match (fault, &reader.kind, &writer.kind) {
            (Fault::NoDefault { .. }, ..) => (
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                format!(
                    "the reader's field {path} has no default, and the writer's {writer} lacks it: \
                     give the field a default, or an alias if it was renamed"
                ),
            ),
            (Fault::Name, ..) => (
                "NAME_MISMATCH",
                format!(
                    "{place}the reader's {reader} has another name than the writer's {writer}: \
                     keep the name, or give the reader's type the alias {}",
                    quote(&writer.tag())
                ),
            ),
            (Fault::Size, Kind::Fixed(reader_size, _), Kind::Fixed(writer_size, _)) => (
                "FIXED_SIZE_MISMATCH",
                format!(
                    "{place}the reader's {reader} has {reader_size} bytes, and the writer's has \
                     {writer_size}: keep the size, or add a new field with a default"
                ),
            ),
            (Fault::Symbols, Kind::Enum(of_reader), Kind::Enum(of_writer)) => (
                "MISSING_ENUM_SYMBOLS",
                format!(
                    "{place}the reader's {reader} lacks the writer's {}: have these symbols in \
                     both, or give the reader's enum a default",
                    some_of(of_writer.symbols.difference(&of_reader.symbols))
                ),
            ),
            (Fault::NoBranch, Kind::Union(branches), _) => (
                "MISSING_UNION_BRANCH",
                format!(
                    "{place}the reader's union of {} has no branch for the writer's {writer}: have \
                     that branch in both",
                    self.branches(branches)
                ),
            ),
            _ => (
                "TYPE_MISMATCH",
                format!(
                    "{place}the reader's {reader} can't read the writer's {writer}: keep the type, \
                     give the reader a union of both, or add a new field with a default"
                ),
            ),
        };
        Difference { path, rule, words }
    }

    fn branches(&self, branches: &[TypeId]) -> String {
        match branches {
            [] => "nothing".into(),
            _ => some_of(branches.iter().map(|branch| self.reader[*branch].tag())),
        }
    }
}

fn field_name(record: &Type, position: usize) -> &str {
    if let Kind::Record(record) = &record.kind { record.field_name(position) } else { "" }
}
