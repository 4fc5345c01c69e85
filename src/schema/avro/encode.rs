//! Encodes JSON as people write it, and as `decode` does.
//!
//! A missing field gets its default, or else null if it may be null. An unknown field is an error,
//! since it is usually a misspelt one. A union's value may have a tag, as in `{"string": "a"}`.
//! Without one, it becomes the first branch that holds it exactly, or else the first that takes it.

use hutong_protocol::kafka::varint::put_signed;
use hutong_protocol::model::words::nearest;

use super::check::check_empty_items;
use super::input::{PathStep, Result, deeper, mismatch, too_deep, within};
use super::limits::EXTRA_STEPS_MAX;
use super::logical::Meaning;
use super::scalars::{self, JsonAuthor, put_with_length};
use super::syntax::{Json, ObjectMembers, Unreadable, is_integer, quote, read_value};
use super::types::{Field, Kind, RecordType, Type, TypeId, some_of, tagged_branch};
use crate::limits::CONVERTED_BYTES_MAX;

/// A step handles so many bytes of a string.
const BYTES_PER_STEP: usize = 16;
/// The steps that an error takes, mostly for its words.
const STEPS_PER_ERROR: usize = 16;
/// No similar field is looked for if an unknown one has a longer name.
const MISSPELT_BYTES_MAX: usize = 64;

pub fn from_json(types: &[Type], root: TypeId, json: &[u8]) -> Result<Vec<u8>> {
    let text = str::from_utf8(json).or_else(|_| mismatch("the JSON isn't UTF-8"))?;
    let json = read_value(text).or_else(|why| match why {
        Unreadable::Syntax(what) => mismatch(format!("the text isn't JSON: {what}")),
        Unreadable::TooDeep | Unreadable::TooManyParts => too_deep(),
    })?;
    // Beyond those that `decode` may have used, the steps grow with the text.
    let steps_left = 2 * EXTRA_STEPS_MAX + 4 * text.len();
    let mut encoder = Encoder { types, out: Vec::new(), steps_left, is_exhausted: false };
    encoder.value(root, &json, ValuePath { depth: 0, origin: JsonAuthor::User })?;
    if matches!(types[root].kind, Kind::Bytes(Meaning::None)) {
        // Confluent's deserializers expect no length if the whole schema is `bytes`.
        let length_bytes = 1 + encoder.out.iter().take_while(|byte| **byte >= 0x80).count();
        encoder.out.drain(..length_bytes);
    }
    Ok(encoder.out)
}

/// The index of the branch that a union's value is encoded as, unless the value is read as a tag or
/// fits no branch, or the steps are used up. `depth` is that of the branches.
pub fn plain_branch(
    types: &[Type],
    branches: &[TypeId],
    json: &Json<'_>,
    depth: usize,
    steps_left: &mut usize,
) -> Option<usize> {
    let mut encoder =
        Encoder { types, out: Vec::new(), steps_left: *steps_left, is_exhausted: false };
    let choice = encoder.union(branches, json, ValuePath { depth, origin: JsonAuthor::User });
    *steps_left = encoder.steps_left;
    choice.ok().filter(|choice| !choice.is_tagged).map(|choice| choice.index)
}

/// The kinds of JSON that several branches of one union can take.
#[derive(Clone, Copy, PartialEq)]
pub enum Shape {
    Number,
    String,
    Object,
}

impl Shape {
    pub fn of_text(json: &[u8]) -> Option<Shape> {
        match json.first()? {
            b'-' | b'0'..=b'9' => Some(Shape::Number),
            b'"' => Some(Shape::String),
            b'{' => Some(Shape::Object),
            _ => None,
        }
    }

    /// Whether `decode` writes some value of a kind in this shape.
    pub fn suits(self, kind: &Kind) -> bool {
        match kind {
            Kind::Int | Kind::Long => self == Shape::Number,
            Kind::Float | Kind::Double => self != Shape::Object,
            Kind::Map(_) | Kind::Record(_) | Kind::Fixed(_, Meaning::Duration) => {
                self == Shape::Object
            }
            Kind::String | Kind::Enum(_) | Kind::Bytes(_) | Kind::Fixed(..) => {
                self == Shape::String
            }
            Kind::Union(_) => true,
            Kind::Null | Kind::Boolean | Kind::Array(_) => false,
        }
    }
}

/// How well a branch suits a value, as far as that shows without looking deeper.
#[derive(Clone, Copy, PartialEq)]
enum Fit {
    /// `decode` might write the value for this branch.
    Exact,
    /// The branch may take the value, like a double takes 5, but another one would be closer.
    Loose,
    None,
}

/// Where a value stands.
#[derive(Clone, Copy)]
struct ValuePath {
    depth: usize,
    origin: JsonAuthor,
}

impl ValuePath {
    fn inside(self) -> Result<ValuePath> {
        Ok(ValuePath { depth: deeper(self.depth)?, ..self })
    }
}

/// A branch that a union's value is encoded as.
#[derive(Clone, Copy)]
struct UnionBranch {
    index: usize,
    is_tagged: bool,
}

struct Encoder<'a> {
    types: &'a [Type],
    out: Vec<u8>,
    steps_left: usize,
    /// Whether a limit was reached, so that no other branch of a union is tried.
    is_exhausted: bool,
}

impl Encoder<'_> {
    fn value(&mut self, id: TypeId, json: &Json<'_>, place: ValuePath) -> Result<()> {
        let own = &self.types[id];
        let text = if let Json::String(text) | Json::Number(text) = json { text.len() } else { 0 };
        // A string's attributes are searched for its logical type.
        self.spend(1 + (text + own.attributes.len()) / BYTES_PER_STEP)?;
        match (&own.kind, json) {
            (Kind::Union(branches), _) => self.union(branches, json, place.inside()?).map(drop),
            (Kind::Array(inner), Json::Array(items)) => self.array(*inner, items, place.inside()?),
            (Kind::Map(inner), Json::Object(members)) => self.map(*inner, members, place.inside()?),
            (Kind::Record(record), Json::Object(members)) => {
                self.record(own, record, members, place.inside()?)
            }
            _ => scalars::put(&mut self.out, own, json, place.origin),
        }?;
        self.spend(0)
    }

    /// Fails if the steps are used up, or the content is too large.
    fn spend(&mut self, steps: usize) -> Result<()> {
        self.is_exhausted |= steps > self.steps_left || self.out.len() > CONVERTED_BYTES_MAX;
        self.steps_left = self.steps_left.saturating_sub(steps);
        if !self.is_exhausted {
            Ok(())
        } else if self.out.len() > CONVERTED_BYTES_MAX {
            mismatch(format!("the content would have more than {} MiB", CONVERTED_BYTES_MAX >> 20))
        } else {
            mismatch("encoding takes too many steps: give unions their tags, and fields values")
        }
    }

    fn array(&mut self, inner: TypeId, items: &[Json<'_>], place: ValuePath) -> Result<()> {
        if self.types[inner].is_empty {
            check_empty_items(items.len() as u64)?;
        }
        self.begin_block(items.len());
        for (index, item) in (0..).zip(items) {
            self.value(inner, item, place)
                .map_err(|inner| within(PathStep::Index(index), inner))?;
        }
        self.out.push(0);
        Ok(())
    }

    fn map(&mut self, inner: TypeId, members: &ObjectMembers<'_>, place: ValuePath) -> Result<()> {
        self.begin_block(members.len());
        for (key, value) in members {
            self.spend(key.len() / BYTES_PER_STEP)?;
            put_with_length(&mut self.out, key.as_bytes());
            self.value(inner, value, place).map_err(|inner| within(PathStep::Name(key), inner))?;
        }
        self.out.push(0);
        Ok(())
    }

    fn begin_block(&mut self, count: usize) {
        if count > 0 {
            put_signed(&mut self.out, count as i64);
        }
    }

    fn record(
        &mut self,
        own: &Type,
        record: &RecordType,
        members: &ObjectMembers<'_>,
        place: ValuePath,
    ) -> Result<()> {
        let values = self.by_position(own, record, members, place.origin)?;
        for ((name, field), value) in record.fields.iter().zip(values) {
            let result = match value {
                Some(value) => self.value(field.of_type, value, place),
                None => self.missing(field, place),
            };
            result.map_err(|inner| within(PathStep::Name(name), inner))?;
        }
        Ok(())
    }

    /// Sorts an object's values into the order of a record's fields.
    fn by_position<'b>(
        &mut self,
        own: &Type,
        record: &RecordType,
        members: &'b ObjectMembers<'b>,
        origin: JsonAuthor,
    ) -> Result<Vec<Option<&'b Json<'b>>>> {
        self.spend(record.fields.len() / BYTES_PER_STEP + key_steps(members))?;
        let mut values = vec![None; record.fields.len()];
        for (key, value) in members {
            let result = match record.fields.get_index_of(&**key) {
                Some(at) if values[at].replace(value).is_some() => {
                    mismatch("the field is given twice: remove one")
                }
                None if origin == JsonAuthor::User => self.unknown_field(own, record, key),
                _ => Ok(()),
            };
            result.map_err(|inner| within(PathStep::Name(key), inner))?;
        }
        Ok(values)
    }

    fn unknown_field(&mut self, own: &Type, record: &RecordType, key: &str) -> Result<()> {
        let names = || record.fields.keys().map(String::as_str);
        let mut similar = None;
        if key.len() <= MISSPELT_BYTES_MAX {
            self.spend(record.fields.len() * key.len())?;
            similar = nearest(key, names());
        }
        mismatch(match similar {
            Some(name) => format!("the {own} has no such field: did you mean {}?", quote(name)),
            None if record.fields.is_empty() => format!("the {own} has no fields"),
            None => format!("the {own} has no such field, but {}", some_of(names())),
        })
    }

    fn missing(&mut self, field: &Field, place: ValuePath) -> Result<()> {
        let Some(default) = &field.default else {
            return match self.value(field.of_type, &Json::Null, place) {
                Err(_) if !self.is_exhausted => {
                    mismatch("the field is missing, and has no default: give it a value")
                }
                result => result,
            };
        };
        match self.value(field.of_type, default, ValuePath { origin: JsonAuthor::Default, ..place })
        {
            Err(_) if !self.is_exhausted => {
                mismatch("the field is missing, and its default doesn't fit: give it a value")
            }
            result => result,
        }
    }

    fn union(
        &mut self,
        branches: &[TypeId],
        json: &Json<'_>,
        place: ValuePath,
    ) -> Result<UnionBranch> {
        let start = self.out.len();
        let mut first_error = None;
        for (choice, value) in self.candidates(branches, json, place.origin)? {
            put_signed(&mut self.out, choice.index as i64);
            match self.value(branches[choice.index], value, place) {
                Ok(()) => return Ok(choice),
                Err(error) if self.is_exhausted => return Err(error),
                Err(error) => first_error = first_error.or(Some(error)),
            }
            self.spend(STEPS_PER_ERROR + self.out.len() - start)?;
            self.out.truncate(start);
        }
        first_error.map_or_else(|| self.no_branch(branches, json), Err)
    }

    /// The branches to try, the most likely first, each with the value that it would get.
    fn candidates<'b>(
        &mut self,
        branches: &[TypeId],
        json: &'b Json<'b>,
        origin: JsonAuthor,
    ) -> Result<Vec<(UnionBranch, &'b Json<'b>)>> {
        let types = self.types;
        let mut candidates = Vec::new();
        let mut steps_per_branch = 1;
        if let Json::Object(members) = json {
            steps_per_branch += key_steps(members);
            if let ([(tag, value)], JsonAuthor::User) = (&members[..], origin) {
                let index = tagged_branch(types, branches, tag);
                candidates
                    .extend(index.map(|index| (UnionBranch { index, is_tagged: true }, value)));
            }
        }
        self.spend(branches.len().saturating_mul(steps_per_branch) / 4)?;
        let fits = branches.iter().map(|branch| match fit(&types[*branch].kind, json) {
            // As the specification says, a default belongs to the first branch that takes it.
            Fit::Loose if origin == JsonAuthor::Default => Fit::Exact,
            other => other,
        });
        let fits: Vec<_> = fits.collect();
        for wanted in [Fit::Exact, Fit::Loose] {
            let indexes = (0..fits.len()).filter(|index| fits[*index] == wanted);
            candidates.extend(indexes.map(|index| (UnionBranch { index, is_tagged: false }, json)));
        }
        Ok(candidates)
    }

    fn no_branch<T>(&self, branches: &[TypeId], json: &Json<'_>) -> Result<T> {
        let all = branches.iter().map(|branch| &self.types[*branch]);
        let mut not_null = all.clone().filter(|branch| !matches!(branch.kind, Kind::Null));
        let expected = match (not_null.next(), not_null.next()) {
            (Some(only), None) if branches.len() == 2 => {
                format!("null or {}", scalars::expected(only))
            }
            _ => format!("a value of the union of {}", some_of(all.map(Type::tag))),
        };
        mismatch(format!("expected {expected}, and found {}", json.describe()))
    }
}

fn key_steps(members: &ObjectMembers<'_>) -> usize {
    members.iter().map(|(key, _)| 1 + key.len() / BYTES_PER_STEP).sum()
}

fn fit(kind: &Kind, json: &Json<'_>) -> Fit {
    let exact_if = |is_exact| if is_exact { Fit::Exact } else { Fit::Loose };
    match (kind, json) {
        (Kind::Null, Json::Null) | (Kind::Boolean, Json::Bool(_)) => Fit::Exact,
        (Kind::Array(_), Json::Array(_)) | (Kind::Union(_), _) => Fit::Exact,
        (Kind::Int | Kind::Long, Json::Number(_)) => Fit::Exact,
        (Kind::Double, Json::Number(text)) => exact_if(!is_integer(text)),
        (Kind::Float, Json::Number(text)) => exact_if(!is_integer(text) && float_holds(text)),
        (Kind::Bytes(meaning) | Kind::Fixed(_, meaning), Json::Number(_)) => match meaning {
            Meaning::Decimal { .. } | Meaning::BigDecimal => Fit::Loose,
            _ => Fit::None,
        },
        // A record that lacks some of the names fails, but its error may be the one to report.
        (Kind::Record(record), Json::Object(members)) => {
            exact_if(members.iter().all(|(key, _)| record.fields.contains_key(&**key)))
        }
        (_, Json::Object(_)) if Shape::Object.suits(kind) => Fit::Exact,
        // A default is a string also for a duration.
        (Kind::Fixed(_, Meaning::Duration), Json::String(_)) => Fit::Loose,
        // A word such as "cafe" is text, although it could be read as hex.
        (Kind::Bytes(Meaning::None) | Kind::Fixed(_, Meaning::None), Json::String(_)) => Fit::Loose,
        (_, Json::String(_)) if Shape::String.suits(kind) => Fit::Exact,
        _ => Fit::None,
    }
}

/// Whether a number is the same after it was a float, and `decode` has written it.
fn float_holds(text: &str) -> bool {
    let written = text.parse::<f32>().ok().and_then(|float| serde_json::to_string(&float).ok());
    written.is_some_and(|written| written.parse::<f64>() == text.parse())
}
