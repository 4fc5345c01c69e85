//! Finds out whether one schema can read what another wrote, with the verdicts of Java's
//! `SchemaCompatibility`. It notes the faults of each pair of types, and `explain` words them.

use rustc_hash::FxHashMap;

use super::limits::COMPARISON_DEPTH_MAX;
use super::types::{Field, Kind, RecordType, Type, TypeId};
use crate::limits::COMPARISON_STEPS_MAX;

/// A step handles so many bytes of a name.
const BYTES_PER_STEP: usize = 256;

/// A type of the reader, and the type of the writer that it must read.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TypePair {
    pub reader: TypeId,
    pub writer: TypeId,
}

/// A reason why a pair is incompatible. A `position` is that of a field in the reader's record.
#[derive(Clone, Copy)]
pub enum Fault {
    Type,
    Name,
    Size,
    Symbols,
    NoBranch,
    NoDefault {
        position: usize,
    },
    /// The types of a field are incompatible.
    InField {
        position: usize,
        pair: TypePair,
    },
    /// The items, the values or the branches are incompatible.
    Inside(TypePair),
}

/// Why a comparison ended early.
pub enum Stop {
    /// A field's name and aliases match several fields of the writer. Java gives up then, also if
    /// another branch of a union would do.
    Ambiguous {
        reader: TypeId,
        position: usize,
    },
    TooComplex,
}

/// The faults of each pair that was compared.
pub type Faults = FxHashMap<TypePair, Vec<Fault>>;

pub fn compare(reader: &[Type], writer: &[Type], root: TypePair) -> Result<Faults, Stop> {
    let attempt = |steps_left, skips_other_names| {
        let faults = Faults::default();
        let mut comparison = Comparison { reader, writer, faults, steps_left, skips_other_names };
        comparison.is_compatible(root, 0).map(|_| comparison.faults)
    };
    // In a union, Java also compares the fields of records whose names don't match. That can change
    // its verdict, so do the same. But with many branches it takes too long.
    let first_steps = COMPARISON_STEPS_MAX / 10;
    match attempt(first_steps, false) {
        Err(Stop::TooComplex) => attempt(COMPARISON_STEPS_MAX - first_steps, true),
        result => result,
    }
}

/// Whether two types have the same name without their namespaces, or none, or the reader has the
/// writer's full name as an alias.
fn names_match(reader: &Type, writer: &Type) -> bool {
    let (Some(reader), Some(writer)) = (&reader.named, writer.name()) else { return true };
    // Java doesn't find an alias without a namespace if the reader has a namespace.
    let may_use_alias = !writer.namespace.is_empty() || reader.name.namespace.is_empty();
    reader.name.local == writer.local || may_use_alias && reader.aliases.contains(writer)
}

struct Comparison<'a> {
    reader: &'a [Type],
    writer: &'a [Type],
    /// A pair that is still being compared has no faults here, and so counts as compatible.
    faults: Faults,
    steps_left: usize,
    skips_other_names: bool,
}

impl Comparison<'_> {
    fn is_compatible(&mut self, pair: TypePair, depth: usize) -> Result<bool, Stop> {
        self.spend(1)?;
        if let Some(faults) = self.faults.get(&pair) {
            return Ok(faults.is_empty());
        }
        if depth > COMPARISON_DEPTH_MAX {
            return Err(Stop::TooComplex);
        }
        self.faults.insert(pair, Vec::new());
        let faults = self.faults_of(pair, depth + 1)?;
        let is_compatible = faults.is_empty();
        self.faults.insert(pair, faults);
        Ok(is_compatible)
    }

    fn spend(&mut self, steps: usize) -> Result<(), Stop> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(Stop::TooComplex)?;
        Ok(())
    }

    fn faults_of(&mut self, pair: TypePair, depth: usize) -> Result<Vec<Fault>, Stop> {
        let reader = &self.reader[pair.reader];
        let writer = &self.writer[pair.writer];
        let mut faults = Vec::new();
        if reader.kind.word() == writer.kind.word() && !names_match(reader, writer) {
            faults.push(Fault::Name);
        }
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                for branch in branches {
                    faults.extend(self.inside(TypePair { writer: *branch, ..pair }, depth)?);
                }
            }
            (Kind::Union(branches), _) => faults.extend(self.any(branches, pair.writer, depth)?),
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                faults.extend(self.inside(TypePair { reader: *reader, writer: *writer }, depth)?);
            }
            (Kind::Record(reader), Kind::Record(writer)) => {
                self.fields(pair.reader, reader, writer, depth, &mut faults)?;
            }
            (reader, writer) => faults.extend(self.leaves(reader, writer)?),
        }
        Ok(faults)
    }

    fn leaves(&mut self, reader: &Kind, writer: &Kind) -> Result<Option<Fault>, Stop> {
        Ok(match (reader, writer) {
            (Kind::Enum(reader), Kind::Enum(writer)) => {
                self.spend(name_steps(writer.symbols.iter()))?;
                let default = reader.default.as_ref();
                let has_default = default.is_some_and(|symbol| reader.symbols.contains(symbol));
                (!has_default && !writer.symbols.is_subset(&reader.symbols))
                    .then_some(Fault::Symbols)
            }
            (Kind::Fixed(reader, _), Kind::Fixed(writer, _)) => {
                (reader != writer).then_some(Fault::Size)
            }
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::String, Kind::Bytes(_))
            | (Kind::Bytes(_), Kind::String) => None,
            _ => (reader.word() != writer.word()).then_some(Fault::Type),
        })
    }

    fn inside(&mut self, pair: TypePair, depth: usize) -> Result<Option<Fault>, Stop> {
        Ok((!self.is_compatible(pair, depth)?).then_some(Fault::Inside(pair)))
    }

    /// Looks for a branch of the reader that can read the writer's type.
    fn any(
        &mut self,
        branches: &[TypeId],
        writer: TypeId,
        depth: usize,
    ) -> Result<Option<Fault>, Stop> {
        let mut fault = Fault::NoBranch;
        for reader in branches {
            let pair = TypePair { reader: *reader, writer };
            let reader = &self.reader[pair.reader];
            let writer = &self.writer[pair.writer];
            let is_namesake = names_match(reader, writer);
            if self.skips_other_names && !is_namesake {
                self.spend(1)?;
            } else if self.is_compatible(pair, depth)? {
                return Ok(None);
            } else if is_namesake && reader.kind.word() == writer.kind.word() {
                // This branch was meant to read the type, so its faults tell what to change.
                fault = Fault::Inside(pair);
            }
        }
        Ok(Some(fault))
    }

    fn fields(
        &mut self,
        reader_id: TypeId,
        reader: &RecordType,
        writer: &RecordType,
        depth: usize,
        faults: &mut Vec<Fault>,
    ) -> Result<(), Stop> {
        for (position, (name, field)) in reader.fields.iter().enumerate() {
            let names = || std::iter::once(name).chain(&field.aliases);
            self.spend(name_steps(names()))?;
            let mut matches = names().filter_map(|name| writer.fields.get(name));
            match (matches.next(), matches.next()) {
                (Some(_), Some(_)) => return Err(Stop::Ambiguous { reader: reader_id, position }),
                (Some(Field { of_type, .. }), None) => {
                    let pair = TypePair { reader: field.of_type, writer: *of_type };
                    if !self.is_compatible(pair, depth)? {
                        faults.push(Fault::InField { position, pair });
                    }
                }
                (None, _) if field.default.is_none() => faults.push(Fault::NoDefault { position }),
                (None, _) => {}
            }
        }
        Ok(())
    }
}

fn name_steps<'a>(names: impl Iterator<Item = &'a String>) -> usize {
    names.map(|name| 1 + name.len() / BYTES_PER_STEP).sum()
}
