//! Turns parsed types back into JSON, as Java's Avro does, and so as Confluent's registry stores a
//! schema: the standard attributes in a fixed order, and each named type defined at its first use.
//!
//! Normalizing also sorts the other attributes and the aliases, and writes the default of a float
//! or a double in one way.

use std::borrow::Cow;

use super::syntax::{Json, ObjectMembers};
use super::text::java_number;
use super::types::{Field, FullName, Kind, Named, Type, TypeId};

pub fn to_tree(types: &[Type], root: TypeId, normalize: bool) -> Json<'_> {
    Printer { types, is_defined: vec![false; types.len()], normalize }.of_type(root, "")
}

struct Printer<'a> {
    types: &'a [Type],
    is_defined: Vec<bool>,
    normalize: bool,
}

impl<'a> Printer<'a> {
    /// `layout` has limited the depth of this recursion.
    fn of_type(&mut self, id: TypeId, namespace: &str) -> Json<'a> {
        let own = &self.types[id];
        let mut members = vec![member("type", own.kind.word())];
        match (&own.named, &own.kind) {
            (Some(named), _) if named.is_referenced || self.is_defined[id] => {
                return Json::String(name_inside(&named.name, namespace));
            }
            (Some(named), _) => {
                self.is_defined[id] = true;
                return self.definition(own, named, namespace);
            }
            (_, Kind::Union(branches)) => {
                let branches = branches.iter().map(|branch| self.of_type(*branch, namespace));
                return Json::Array(branches.collect());
            }
            (_, Kind::Array(items)) => {
                members.push(("items".into(), self.of_type(*items, namespace)))
            }
            (_, Kind::Map(values)) => {
                members.push(("values".into(), self.of_type(*values, namespace)));
            }
            _ if own.attributes.is_empty() => return Json::String(own.kind.word().into()),
            _ => {}
        }
        members.extend(self.attributes(&own.attributes));
        Json::Object(members)
    }

    fn definition(&mut self, own: &'a Type, named: &'a Named, inside: &str) -> Json<'a> {
        let FullName { namespace, local } = &named.name;
        let is_error = matches!(&own.kind, Kind::Record(record) if record.is_error);
        let word = if is_error { "error" } else { own.kind.word() };
        let mut members = vec![member("type", word), member("name", local)];
        if **namespace != *inside {
            members.push(member("namespace", namespace));
        }
        let doc = named.doc.as_ref().filter(|doc| !(self.normalize && doc.is_empty()));
        members.extend(doc.map(|doc| member("doc", doc)));
        match &own.kind {
            Kind::Record(record) => {
                let fields = record.fields.iter();
                let fields = fields.map(|(name, field)| self.field(name, field, namespace));
                members.push(("fields".into(), Json::Array(fields.collect())));
            }
            Kind::Enum(of_enum) => {
                members.push(strings("symbols", of_enum.symbols.iter().map(Cow::from)));
                members.extend(of_enum.default.as_ref().map(|symbol| member("default", symbol)));
            }
            Kind::Fixed(size, _) => {
                members.push(("size".into(), Json::Number(size.to_string().into())));
            }
            _ => {}
        }
        members.extend(self.attributes(&own.attributes));
        let mut aliases: Vec<_> = named.aliases.iter().collect();
        if self.normalize {
            aliases.sort_by(|one, other| full_name_bytes(one).cmp(full_name_bytes(other)));
        }
        if !aliases.is_empty() {
            let aliases = aliases.into_iter().map(|alias| name_inside(alias, namespace));
            members.push(strings("aliases", aliases));
        }
        Json::Object(members)
    }

    fn field(&mut self, name: &'a str, field: &'a Field, namespace: &str) -> Json<'a> {
        let of_type = self.of_type(field.of_type, namespace);
        let mut members = vec![member("name", name), ("type".into(), of_type)];
        members.extend(field.doc.as_ref().map(|doc| member("doc", doc)));
        if let Some(mut default) = field.default.clone() {
            if self.normalize {
                sort_members(&mut default);
                self.normalize_floats(field.of_type, &mut default);
            }
            members.push(("default".into(), default));
        }
        members.extend(field.order.map(|order| member("order", order)));
        let mut aliases: Vec<_> = field.aliases.iter().map(Cow::from).collect();
        if self.normalize {
            aliases.sort();
        }
        if !aliases.is_empty() {
            members.push(strings("aliases", aliases.into_iter()));
        }
        members.extend(self.attributes(&field.attributes));
        Json::Object(members)
    }

    fn attributes(&self, attributes: &ObjectMembers<'static>) -> ObjectMembers<'static> {
        let mut attributes = attributes.clone();
        if self.normalize {
            sort(&mut attributes);
        }
        attributes
    }

    /// The depth of the default bounds this recursion.
    fn normalize_floats(&self, id: TypeId, default: &mut Json<'static>) {
        let kind = match &self.types[id].kind {
            Kind::Union(branches) if !branches.is_empty() => &self.types[branches[0]].kind,
            other => other,
        };
        match (kind, &mut *default) {
            (Kind::Float | Kind::Double, Json::Number(text)) => {
                let Ok(double) = text.parse::<f64>() else { return };
                let is_float = matches!(kind, Kind::Float) && (double as f32).is_finite();
                *default = if is_float { java_number(double as f32) } else { java_number(double) };
            }
            (Kind::Array(inner), Json::Array(items)) => {
                items.iter_mut().for_each(|item| self.normalize_floats(*inner, item));
            }
            (Kind::Map(inner), Json::Object(members)) => {
                members.iter_mut().for_each(|(_, value)| self.normalize_floats(*inner, value));
            }
            (Kind::Record(record), Json::Object(members)) => {
                for (key, value) in members {
                    if let Some(field) = record.fields.get(&**key) {
                        self.normalize_floats(field.of_type, value);
                    }
                }
            }
            _ => {}
        }
    }
}

fn member<'a>(key: &'a str, text: &'a str) -> (Cow<'a, str>, Json<'a>) {
    (key.into(), Json::String(text.into()))
}

fn strings<'a>(key: &'a str, all: impl Iterator<Item = Cow<'a, str>>) -> (Cow<'a, str>, Json<'a>) {
    (key.into(), Json::Array(all.map(Json::String).collect()))
}

/// The shortest text for a name inside a namespace.
fn name_inside<'a>(name: &'a FullName, namespace: &str) -> Cow<'a, str> {
    if *name.namespace == *namespace && !name.is_like_a_kind() {
        Cow::from(&name.local)
    } else {
        name.to_string().into()
    }
}

fn full_name_bytes(name: &FullName) -> impl Iterator<Item = u8> {
    let dot = (!name.namespace.is_empty()).then_some(b'.');
    name.namespace.bytes().chain(dot).chain(name.local.bytes())
}

fn sort_members(json: &mut Json<'_>) {
    match json {
        Json::Array(items) => items.iter_mut().for_each(sort_members),
        Json::Object(members) => sort(members),
        _ => {}
    }
}

fn sort(members: &mut ObjectMembers<'_>) {
    members.sort_by(|(one, _), (other, _)| one.cmp(other));
    members.iter_mut().for_each(|(_, value)| sort_members(value));
}
