//! Reads an Avro schema. As the specification says, it ignores attributes that mean nothing for a
//! type, and logical types that are invalid.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::page::limits::PAGE_SCHEMA_PARTS_MAX;

/// Why a schema beyond a limit is refused.
pub const TOO_LARGE: &str = "the schema is too large for the page";

/// The longest namespace in bytes. It is limited because it is compared once for each name in it.
const NAMESPACE_BYTES_MAX: usize = 1024;

/// A parsed Avro schema. It may be recursive, so its types refer to each other by their indexes in
/// `types`.
pub struct Schema {
    /// All types of the schema. The first one is the type of the whole value.
    pub(super) types: Vec<Type>,
}

pub(super) enum Type {
    Null,
    Boolean,
    /// Avro's `long`, and also its `int`, which is encoded in the same way.
    Long,
    Float,
    Double,
    String,
    Bytes(Meaning),
    Fixed(usize, Meaning),
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
    Record(Vec<(String, usize)>),
    /// A reference by name to the type with this index.
    Named(usize),
}

/// The logical type of bytes.
#[derive(Clone, Copy)]
pub(super) enum Meaning {
    None,
    Decimal { scale: i64 },
    BigDecimal,
    Uuid,
    Duration,
}

/// The full name of a record, an enum or a fixed type.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Name<'a> {
    namespace: &'a str,
    local: &'a str,
}

/// A use of a type by its name. It is resolved once all definitions are known.
struct NameUse<'a> {
    /// The index in `types` that must refer to the named type.
    at: usize,
    name: &'a str,
    /// The Avro namespace of the definition in which the type's name is used.
    space: &'a str,
}

#[derive(Default)]
struct Parser<'a> {
    types: Vec<Type>,
    defined: BTreeMap<Name<'a>, usize>,
    used: Vec<NameUse<'a>>,
    parts: usize,
}

/// Reads the first text as a schema. The others define names that it uses.
pub fn parse(texts: &[String]) -> Result<Schema, String> {
    // The JSON parser limits the nesting of a schema, which also bounds the recursion of
    // `Parser::add`.
    let all = texts
        .iter()
        .map(|text| serde_json::from_str(text).map_err(|why| invalid(&why.to_string())));
    let all: Vec<Value> = all.collect::<Result<_, _>>()?;
    let mut parser = Parser::default();
    all.iter().try_for_each(|schema| parser.add(schema, "").map(drop))?;
    let Parser { mut types, defined, used, .. } = parser;
    for NameUse { at, name, space } in used {
        // Like Java's Avro library, a name that its enclosing namespace lacks is also looked up
        // without a namespace.
        let found = [space, ""].into_iter().find_map(|space| defined.get(&qualified(name, space)));
        types[at] = Type::Named(*found.ok_or_else(|| invalid(&format!("it has no type {name}")))?);
    }
    Ok(Schema { types })
}

impl<'a> Parser<'a> {
    /// Adds a type and the types nested in it to `types`, and returns its index.
    fn add(&mut self, schema: &'a Value, space: &'a str) -> Result<usize, String> {
        self.parts += usize::from(!schema.is_string());
        if self.parts > PAGE_SCHEMA_PARTS_MAX || space.len() > NAMESPACE_BYTES_MAX {
            return Err(TOO_LARGE.into());
        }
        let at = self.types.len();
        self.types.push(Type::Null);
        self.types[at] = match schema.get("type").unwrap_or(schema) {
            Value::String(kind) => self.of_kind(at, kind, schema, space)?,
            Value::Array(all) => Type::Union(
                all.iter().map(|branch| self.add(branch, space)).collect::<Result<_, _>>()?,
            ),
            inner if inner.get("type").is_some() => {
                self.types.pop();
                return self.add(inner, space);
            }
            _ => return Err(invalid("a type is missing")),
        };
        Ok(at)
    }

    fn of_kind(
        &mut self,
        at: usize,
        kind: &'a str,
        schema: &'a Value,
        space: &'a str,
    ) -> Result<Type, String> {
        let lacks = |what: &str| invalid(&format!("a type {kind} has no {what}"));
        let list = |name| schema[name].as_array().ok_or_else(|| lacks(name));
        Ok(match (kind, schema.is_object()) {
            ("null", _) => Type::Null,
            ("boolean", _) => Type::Boolean,
            ("int" | "long", _) => Type::Long,
            ("float", _) => Type::Float,
            ("double", _) => Type::Double,
            ("string", _) => Type::String,
            ("bytes", _) => Type::Bytes(meaning(schema, None)),
            ("array", true) => Type::Array(self.add(&schema["items"], space)?),
            ("map", true) => Type::Map(self.add(&schema["values"], space)?),
            ("fixed", true) => {
                self.define(at, schema, space)?;
                let size = schema["size"].as_u64().ok_or_else(|| lacks("size"))?;
                Type::Fixed(size as usize, meaning(schema, Some(size)))
            }
            ("enum", true) => {
                self.define(at, schema, space)?;
                let symbols = list("symbols")?.iter().map(|symbol| name(symbol).map(String::from));
                Type::Enum(symbols.collect::<Result<_, _>>()?)
            }
            ("record" | "error", true) => {
                let space = self.define(at, schema, space)?;
                let fields = list("fields")?.iter().map(|field| {
                    Ok((name(&field["name"])?.to_owned(), self.add(&field["type"], space)?))
                });
                Type::Record(fields.collect::<Result<_, String>>()?)
            }
            _ => {
                self.used.push(NameUse { at, name: kind, space });
                Type::Null
            }
        })
    }

    /// Registers the name of an Avro type, and returns its namespace. If several schemas define the
    /// same name, the first definition counts.
    fn define(&mut self, at: usize, schema: &'a Value, space: &'a str) -> Result<&'a str, String> {
        let name = qualified(name(&schema["name"])?, schema["namespace"].as_str().unwrap_or(space));
        self.defined.entry(name).or_insert(at);
        Ok(name.namespace)
    }
}

/// Reads the logical type of a `bytes` or a `fixed`. `size` is only given for a `fixed`.
fn meaning(schema: &Value, size: Option<u64>) -> Meaning {
    match (schema["logicalType"].as_str(), size) {
        (Some("decimal"), _) => {
            match (schema["precision"].as_i64(), schema.get("scale").map_or(Some(0), Value::as_i64))
            {
                (Some(digits @ 1..), Some(scale @ 0..)) if scale <= digits => {
                    Meaning::Decimal { scale }
                }
                _ => Meaning::None,
            }
        }
        (Some("big-decimal"), None) => Meaning::BigDecimal,
        (Some("uuid"), Some(16)) => Meaning::Uuid,
        (Some("duration"), Some(12)) => Meaning::Duration,
        _ => Meaning::None,
    }
}

fn name(value: &Value) -> Result<&str, String> {
    value.as_str().ok_or_else(|| invalid("a name is missing"))
}

fn qualified<'a>(name: &'a str, space: &'a str) -> Name<'a> {
    let (namespace, local) = name.rsplit_once('.').unwrap_or((space, name));
    Name { namespace, local }
}

fn invalid(why: &str) -> String {
    format!("the schema isn't valid: {why:.200}")
}
