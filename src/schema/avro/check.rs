//! Checks that content is a value of a schema, without allocating for a good one.
//!
//! Each value that is visited takes at least one byte, so the time grows with the content's size
//! alone. Logical types aren't checked.

use super::input::{Input, PathStep, Result, deeper, mismatch, within};
use super::limits::EMPTY_ITEMS_MAX;
use super::types::{Kind, RecordType, Type, TypeId};

pub fn check(types: &[Type], root: TypeId, content: &[u8]) -> Result<()> {
    // If the whole schema is `bytes`, Confluent's serializers write them without a length.
    if matches!(types[root].kind, Kind::Bytes(_)) {
        return Ok(());
    }
    let mut checker = Checker { types, input: Input { rest: content } };
    checker.value(root, 0)?;
    checker.input.end()
}

/// Fails if an array has too many items that take no bytes.
pub fn check_empty_items(count: u64) -> Result<()> {
    if count > EMPTY_ITEMS_MAX {
        return mismatch(format!("an array has more than {EMPTY_ITEMS_MAX} items without content"));
    }
    Ok(())
}

struct Checker<'a> {
    types: &'a [Type],
    input: Input<'a>,
}

impl Checker<'_> {
    /// It is inlined into the loops over fields and items, so that a scalar costs no call.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn value(&mut self, id: TypeId, depth: usize) -> Result<()> {
        let input = &mut self.input;
        match &self.types[id].kind {
            Kind::Null => Ok(()),
            Kind::Boolean => input.boolean().map(drop),
            Kind::Int => input.int().map(drop),
            Kind::Long => input.long().map(drop),
            Kind::Float => input.take(4).map(drop),
            Kind::Double => input.take(8).map(drop),
            Kind::String => input.skip_text(),
            Kind::Bytes(_) => input.bytes().map(drop),
            Kind::Fixed(size, _) => input.take(*size).map(drop),
            Kind::Enum(of_enum) => input.choice(of_enum.symbols.len(), "enum's symbol").map(drop),
            Kind::Union(branches) => self.union(branches, deeper(depth)?),
            Kind::Array(items) => self.array(*items, deeper(depth)?),
            Kind::Map(values) => self.map(*values, deeper(depth)?),
            Kind::Record(record) => self.record(record, deeper(depth)?),
        }
    }

    fn union(&mut self, branches: &[TypeId], depth: usize) -> Result<()> {
        let index = self.input.choice(branches.len(), "union's branch")?;
        self.value(branches[index], depth)
    }

    fn record(&mut self, record: &RecordType, depth: usize) -> Result<()> {
        for field in &record.written {
            let name = || PathStep::Name(record.field_name(field.position));
            self.value(field.of_type, depth).map_err(|inner| within(name(), inner))?;
        }
        Ok(())
    }

    fn array(&mut self, items: TypeId, depth: usize) -> Result<()> {
        let mut count = 0_u64;
        while let Some(block) = self.input.block()? {
            let indexes = count..count.saturating_add(block.count);
            count = indexes.end;
            if self.types[items].is_empty {
                check_empty_items(count)?;
            } else {
                for index in indexes {
                    self.value(items, depth)
                        .map_err(|inner| within(PathStep::Index(index), inner))?;
                }
            }
            self.input.end_block(block)?;
        }
        Ok(())
    }

    fn map(&mut self, values: TypeId, depth: usize) -> Result<()> {
        while let Some(block) = self.input.block()? {
            for _ in 0..block.count {
                let key = self.input.text()?;
                self.value(values, depth).map_err(|inner| within(PathStep::Name(key), inner))?;
            }
            self.input.end_block(block)?;
        }
        Ok(())
    }
}
