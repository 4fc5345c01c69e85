//! The types of a parsed schema. A schema may be recursive, so its types refer to each other by
//! their indexes in one list.

use std::fmt;
use std::sync::Arc;

use indexmap::{IndexMap, IndexSet};

use super::logical::Meaning;
use super::syntax::{Json, ObjectMembers, shorten};

/// An index in the list of a schema's types.
pub type TypeId = usize;

pub struct Type {
    pub kind: Kind,
    /// What only a record, an enum and a fixed type have.
    pub named: Option<Box<Named>>,
    /// The attributes that Avro doesn't define, and those of logical types.
    pub attributes: ObjectMembers<'static>,
    /// Whether a value takes no bytes, like null or a record of nulls.
    pub is_empty: bool,
}

pub enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    Bytes(Meaning),
    Fixed(usize, Meaning),
    Enum(Box<Enum>),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(Box<RecordType>),
}

pub struct Named {
    pub name: FullName,
    pub doc: Option<String>,
    pub aliases: IndexSet<FullName>,
    /// Whether a referenced schema defines the type, so that the stored text only names it.
    pub is_referenced: bool,
}

/// The full name of a record, an enum or a fixed type.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct FullName {
    /// The namespace, which may be empty. The names in it share its text.
    pub namespace: Arc<str>,
    pub local: String,
}

pub struct Enum {
    pub symbols: IndexSet<String>,
    pub default: Option<String>,
}

pub struct RecordType {
    /// Whether the schema calls it an `error`, which only protocols tell from a record.
    pub is_error: bool,
    pub fields: IndexMap<String, Field>,
    /// The fields whose values take bytes. A check only looks at these, so that a thousand nulls
    /// cost no time.
    pub written: Vec<WrittenField>,
}

pub struct WrittenField {
    /// The field's index in `RecordType::fields`.
    pub position: usize,
    pub of_type: TypeId,
}

pub struct Field {
    pub of_type: TypeId,
    pub doc: Option<String>,
    pub default: Option<Json<'static>>,
    /// `descending` or `ignore`, or `None` for the usual order.
    pub order: Option<&'static str>,
    pub aliases: IndexSet<String>,
    pub attributes: ObjectMembers<'static>,
}

impl RecordType {
    pub fn field_name(&self, position: usize) -> &str {
        self.fields.get_index(position).expect("the position is that of a field").0
    }
}

impl Kind {
    /// The kind's word in a schema.
    pub fn word(&self) -> &'static str {
        match self {
            Kind::Null => "null",
            Kind::Boolean => "boolean",
            Kind::Int => "int",
            Kind::Long => "long",
            Kind::Float => "float",
            Kind::Double => "double",
            Kind::String => "string",
            Kind::Bytes(_) => "bytes",
            Kind::Fixed(..) => "fixed",
            Kind::Enum(_) => "enum",
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
            Kind::Union(_) => "union",
            Kind::Record(_) => "record",
        }
    }
}

impl Type {
    pub fn plain(kind: Kind) -> Type {
        Type { kind, named: None, attributes: Vec::new(), is_empty: false }
    }

    pub fn name(&self) -> Option<&FullName> {
        self.named.as_ref().map(|named| &named.name)
    }

    pub fn logical_type(&self) -> Option<&str> {
        self.attributes.iter().find(|(key, _)| key == "logicalType")?.1.as_str()
    }

    /// What Avro's JSON calls this type as a branch of a union.
    pub fn tag(&self) -> String {
        self.name().map_or_else(|| self.kind.word().into(), FullName::to_string)
    }
}

/// The type in a message, such as "int" or "record shop.Order".
impl fmt::Display for Type {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => write!(out, "{} {}", self.kind.word(), shorten(&name.to_string())),
            None => out.write_str(self.kind.word()),
        }
    }
}

impl FullName {
    /// The name that `text` stands for inside a namespace.
    pub fn new(text: &str, inside: &Arc<str>) -> FullName {
        match text.rsplit_once('.') {
            Some((namespace, local)) => {
                FullName { namespace: namespace.into(), local: local.into() }
            }
            None => FullName { namespace: inside.clone(), local: text.into() },
        }
    }

    /// Whether the local name is also a kind's word. It is then always stored with its namespace.
    pub fn is_like_a_kind(&self) -> bool {
        const WORDS: [&str; 14] = [
            "null", "boolean", "int", "long", "float", "double", "string", "bytes", "fixed",
            "enum", "array", "map", "union", "record",
        ];
        WORDS.contains(&&*self.local)
    }

    /// Whether `text` is this name with its namespace.
    pub fn is(&self, text: &str) -> bool {
        text.rsplit_once('.').unwrap_or(("", text)) == (&*self.namespace, &*self.local)
    }
}

impl fmt::Display for FullName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            "" => out.write_str(&self.local),
            namespace => write!(out, "{namespace}.{}", self.local),
        }
    }
}

/// Finds the index of the branch that a tag names. People may leave out the namespace.
pub fn tagged_branch(types: &[Type], branches: &[TypeId], tag: &str) -> Option<usize> {
    let all = || branches.iter().map(|branch| &types[*branch]);
    let exact = all().position(|branch| match branch.name() {
        Some(name) => name.is(tag),
        None => branch.kind.word() == tag,
    });
    exact.or_else(|| all().position(|branch| branch.name().is_some_and(|name| name.local == tag)))
}

/// Joins the first few of some words with commas, for a message.
pub fn some_of<T: AsRef<str>>(mut words: impl Iterator<Item = T>) -> String {
    let first = words.by_ref().take(8).map(|word| shorten(word.as_ref()));
    let first = first.collect::<Vec<_>>().join(", ");
    if words.next().is_some() { first + " and more" } else { first }
}
