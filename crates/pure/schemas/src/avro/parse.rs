//! Builds the types of a schema from its JSON, by the rules of Avro for Java 1.12.
//!
//! The recursion follows the JSON, whose depth `source` has checked. A name may be used before its definition, so
//! names, repeated definitions and defaults are checked at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_budget::{Budget, OverBudget};
use serde_json::{Map, Value};

use super::decimal::Decimal;
use super::defaults;
use super::model::{Enum, Field, Kind, Name, Named, Names, Properties, Record, Type, TypeId, Types};
use super::source::{Source, copy_bytes};
use crate::format::{Import, Origin, SchemaError, without_bom};
use crate::limits::AVRO_NAME_BYTES_MAX;

const TYPE_ATTRIBUTES: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "items", "values", "size"];
const FIELD_ATTRIBUTES: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];
/// The largest fixed type that Avro for Java accepts.
const FIXED_BYTES_MAX: u64 = i32::MAX as u64 - 8;

/// The memory of a named type without its name, of a name in a list, and of a list or a record without its entries.
const NAMED_BYTES: usize = size_of::<Named>() + 150;
const ENTRY_BYTES: usize = 170;
const LIST_BYTES: usize = 500;

type Object = Map<String, Value>;

/// Parses a schema after its imports. Those are stored schemas, whatever `origin` is.
pub fn parse(
    text: &str,
    imports: &[Import<'_>],
    origin: Origin,
    budget: &Budget,
) -> Result<Types, SchemaError> {
    let (types, names, repeated) = Default::default();
    let mut parser = Parser { budget, types, document: Document::Import, names, repeated };
    let held = budget.bytes_held();
    for import in imports {
        let parsed = parser.read(without_bom(import.text));
        parsed.map_err(|reason| SchemaError(format!("in the reference {:.200}: {reason}", import.name)))?;
    }
    parser.document = Document::Own(origin);
    parser.types.root = parser.read(text).map_err(SchemaError)?;
    let mut types = parser.finish().map_err(SchemaError)?;
    types.printing_bytes += budget.bytes_held() - held;
    if origin == Origin::New {
        defaults::check(&types, text.len(), budget)?;
    }
    Ok(types)
}

fn too_large(cause: OverBudget) -> String {
    SchemaError::from(cause).0
}

struct Parser<'a> {
    budget: &'a Budget,
    types: Types,
    document: Document,
    /// The named types by their full names.
    names: BTreeMap<Arc<str>, (TypeId, Progress)>,
    /// The first and a later definition of the same name.
    repeated: Vec<(TypeId, TypeId)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Document {
    Import,
    Own(Origin),
}

enum Progress {
    /// The name has only been used, first in this type and field.
    Used(Option<Arc<str>>, Option<String>),
    Open,
    Defined,
}

/// The surroundings of a type in the text.
#[derive(Clone, Copy)]
struct Scope<'a> {
    space: &'a str,
    /// The full name of the innermost named type, and the field of it.
    owner: Option<&'a Arc<str>>,
    field: Option<&'a str>,
    is_root: bool,
}

impl Scope<'_> {
    const ROOT: Self = Self { space: "", owner: None, field: None, is_root: true };

    fn nested(self) -> Self {
        Self { is_root: false, ..self }
    }

    fn error(self, reason: impl AsRef<str>) -> String {
        let reason = reason.as_ref();
        match (self.owner, self.field) {
            (Some(owner), Some(field)) => format!("field '{field:.100}' of {owner:.200}: {reason}"),
            (Some(owner), None) => format!("type {owner:.200}: {reason}"),
            (None, _) => reason.to_owned(),
        }
    }

    fn text<'j>(self, object: &'j Object, key: &str, subject: &str) -> Result<&'j str, String> {
        text(object, key).ok_or_else(|| self.error(format!("{subject} needs a string as its \"{key}\"")))
    }

    fn list<'j>(self, object: &'j Object, key: &str) -> Result<&'j [Value], String> {
        let list = object.get(key).and_then(Value::as_array).map(Vec::as_slice);
        list.ok_or_else(|| self.error(format!("\"{key}\" must be an array")))
    }

    fn strings<'j>(self, object: &'j Object, key: &str) -> Result<Vec<&'j str>, String> {
        let strings: Option<_> = self.list(object, key)?.iter().map(Value::as_str).collect();
        strings.ok_or_else(|| self.error(format!("\"{key}\" must contain only strings")))
    }

    fn aliases(self, object: &Object) -> Result<Vec<&str>, String> {
        if object.contains_key("aliases") { self.strings(object, "aliases") } else { Ok(Vec::new()) }
    }

    fn name(self, name: &str, space: &str) -> Result<Name, String> {
        let name = Name::new(name, space);
        if name.full().len() > AVRO_NAME_BYTES_MAX {
            let full = name.full();
            return Err(self.error(format!("the name '{full:.100}…' exceeds {AVRO_NAME_BYTES_MAX} bytes")));
        }
        Ok(name)
    }
}

fn text<'j>(object: &'j Object, key: &str) -> Option<&'j str> {
    object.get(key)?.as_str()
}

impl Parser<'_> {
    fn is_strict(&self) -> bool {
        self.document == Document::Own(Origin::New)
    }

    fn charge(&self, bytes: usize) -> Result<(), String> {
        self.budget.allocate(bytes).map_err(too_large)
    }

    /// Charges building a name, and finding it among others that begin alike.
    fn look_up(&self, name: &str) -> Result<(), String> {
        self.budget.spend(16 + name.len() as u64 / 8).map_err(too_large)
    }

    /// Parses one text, and returns its root.
    fn read(&mut self, text: &str) -> Result<TypeId, String> {
        let held = self.budget.bytes_held();
        let source =
            Source::scan(text, self.budget).map_err(too_large)?.map_err(|it| format!("the schema {it}"))?;
        let json =
            source.parse(self.budget).map_err(too_large)?.map_err(|it| format!("invalid JSON: {it}"))?;
        let temporary_bytes = self.budget.bytes_held() - held;
        for number in source.rounded.iter().filter(|_| self.document != Document::Import) {
            self.charge(ENTRY_BYTES + number.len())?;
            self.types.rounded.insert((*number).to_owned());
        }
        self.types.printing_bytes += 4 * text.len();
        let root = self.any(&json, Scope::ROOT);
        self.budget.release(temporary_bytes);
        root
    }

    fn add(&mut self, kind: Kind, properties: Properties) -> Result<TypeId, String> {
        self.charge(3 * size_of::<Type>())?;
        self.types.nodes.push(Type { kind, named: None, properties });
        Ok(TypeId(self.types.nodes.len() - 1))
    }

    /// Adds a named type whose definition follows.
    fn reserve(&mut self, name: Name) -> Result<TypeId, String> {
        self.charge(NAMED_BYTES + 2 * name.full().len())?;
        let id = self.add(Kind::Null, Properties::default())?;
        let named = Named { name, doc: None, aliases: Names::default(), is_imported: false };
        self.types.nodes[id.0].named = Some(named.into());
        Ok(id)
    }

    fn insert(&self, names: &mut Names, name: &str) -> Result<bool, String> {
        self.charge(if names.list().is_empty() { LIST_BYTES } else { 0 } + ENTRY_BYTES + 2 * name.len())?;
        self.look_up(name).map(|()| names.insert(name))
    }

    fn copy_text(&self, object: &Object, key: &str) -> Result<Option<String>, String> {
        text(object, key).map(|it| self.charge(it.len()).map(|()| it.to_owned())).transpose()
    }

    /// Copies the attributes that are not reserved.
    fn properties(&self, object: &Object, is_reserved: impl Fn(&str) -> bool) -> Result<Properties, String> {
        let others = || object.iter().filter(|(key, _)| !is_reserved(key));
        self.charge(others().map(|(key, value)| ENTRY_BYTES + key.len() + copy_bytes(value)).sum())?;
        let mut entries = Vec::with_capacity(others().count());
        entries.extend(others().map(|(key, value)| (key.clone(), value.clone())));
        Ok(Properties(entries))
    }

    fn type_properties(&self, object: &Object) -> Result<Properties, String> {
        let is_enum = text(object, "type") == Some("enum");
        self.properties(object, |key| TYPE_ATTRIBUTES.contains(&key) || (is_enum && key == "default"))
    }

    fn check_name(&mut self, name: &str, subject: &str, scope: Scope<'_>) -> Result<(), String> {
        self.budget.spend(name.len() as u64 / 4).map_err(too_large)?;
        if !name.is_ascii() && self.document != Document::Import {
            self.types.non_ascii_name.get_or_insert_with(|| format!("{name:.100}"));
        }
        let is_valid = name.starts_with(|it: char| it.is_alphabetic() || it == '_')
            && name.chars().all(|it| (it.is_alphanumeric() || it == '_') && it.len_utf16() == 1);
        if is_valid || !self.is_strict() {
            return Ok(());
        }
        Err(scope.error(format!(
            "'{name:.100}' is not a valid {subject}: use letters, digits and _, and do not start with a digit"
        )))
    }

    fn any(&mut self, json: &Value, scope: Scope<'_>) -> Result<TypeId, String> {
        match json {
            Value::String(name) => self.reference(name, scope),
            Value::Array(branches) => self.union(branches, scope.nested()),
            Value::Object(object) => self.object(object, scope),
            _ => Err(scope.error(format!("{json} is not a type: expected a name, an object or an array"))),
        }
    }

    fn reference(&mut self, name: &str, scope: Scope<'_>) -> Result<TypeId, String> {
        if let Some(kind) = Kind::primitive(name) {
            return self.add(kind, Properties::default());
        }
        if name.starts_with('.') && self.is_strict() {
            return Err(scope.error(format!("the name '{name:.100}' must not start with a dot")));
        }
        let qualified = scope.name(name, scope.space)?;
        self.look_up(qualified.full())?;
        for candidate in [qualified.full(), name] {
            if let Some((id, Progress::Defined)) = self.names.get(candidate) {
                return Ok(*id);
            }
        }
        self.types.may_recurse = true;
        if let Some((id, _)) = self.names.get(qualified.full()) {
            return Ok(*id);
        }
        self.charge(scope.field.map_or(0, |name| name.len().min(400)))?;
        let used = Progress::Used(scope.owner.cloned(), scope.field.map(|name| format!("{name:.100}")));
        let id = self.reserve(qualified.clone())?;
        self.names.insert(qualified.full, (id, used));
        Ok(id)
    }

    fn union(&mut self, branches: &[Value], scope: Scope<'_>) -> Result<TypeId, String> {
        self.charge((size_of::<TypeId>() + ENTRY_BYTES) * branches.len())?;
        let ids: Box<[_]> = branches.iter().map(|it| self.any(it, scope)).collect::<Result<_, _>>()?;
        let mut labels = BTreeSet::new();
        for branch in ids.iter().map(|id| &self.types[*id]) {
            self.look_up(branch.label())?;
            if matches!(branch.kind, Kind::Union(_)) {
                return Err(scope.error("a union must not directly contain another union"));
            } else if !labels.insert(branch.label()) {
                return Err(scope.error(format!("a union contains {:.200} twice", branch.label())));
            }
        }
        drop(labels);
        self.budget.release(ENTRY_BYTES * branches.len());
        self.add(Kind::Union(ids), Properties::default())
    }

    fn object(&mut self, object: &Object, scope: Scope<'_>) -> Result<TypeId, String> {
        let mut inner = |key: &str, subject: &str| match object.get(key) {
            Some(json) => self.any(json, scope.nested()),
            None => Err(scope.error(format!("{subject} needs \"{key}\""))),
        };
        let name = text(object, "type");
        let kind = match (name, name.and_then(Kind::primitive)) {
            (_, Some(Kind::Bytes(_))) => Kind::Bytes(Decimal::of(object, None)),
            (_, Some(kind)) => kind,
            (Some("array"), _) => Kind::Array(inner("items", "an array")?),
            (Some("map"), _) => Kind::Map(inner("values", "a map")?),
            (Some(kind @ ("record" | "error" | "enum" | "fixed")), _) => {
                return self.definition(kind, object, scope);
            }
            _ => return self.wrapped(object, scope),
        };
        self.add(kind, self.type_properties(object)?)
    }

    /// Parses `{"type": T}` for a name `T`, or for a schema `T`, which only older parsers accept.
    fn wrapped(&mut self, object: &Object, scope: Scope<'_>) -> Result<TypeId, String> {
        match object.get("type") {
            Some(json) if json.is_string() || !self.is_strict() => self.any(json, scope),
            Some(json) => Err(scope.error(format!(
                "\"type\" must be the name of a type, record, error, enum, array, map or fixed, not {:.100}",
                json.to_string()
            ))),
            None => Err(scope.error("a schema needs a \"type\"")),
        }
    }

    fn definition(&mut self, kind: &str, object: &Object, outer: Scope<'_>) -> Result<TypeId, String> {
        let space = text(object, "namespace").unwrap_or(outer.space);
        let name = outer.name(outer.text(object, "name", &format!("the {kind} type"))?, space)?;
        self.look_up(name.full())?;
        self.check_name(name.short(), "name", outer)?;
        let scope = Scope { space: name.space(), owner: Some(&name.full), field: None, is_root: false };
        if !name.space().is_empty() {
            name.space().split('.').try_for_each(|it| self.check_name(it, "part of a namespace", scope))?;
        } else if Kind::primitive(name.full()).is_some() {
            return Err(scope.error("a type must not have the name of a primitive type"));
        }

        let (id, first) = match self.names.get(name.full()) {
            Some((id, Progress::Used(..))) => (*id, None),
            Some(&(first, _)) => (self.reserve(name.clone())?, Some(first)),
            None => (self.reserve(name.clone())?, None),
        };
        if first.is_none() {
            self.names.insert(name.full.clone(), (id, Progress::Open));
        }
        let kind = match kind {
            "enum" => self.symbols(object, scope)?,
            "fixed" => fixed(object, scope)?,
            _ => self.record(object, scope)?,
        };
        let named = Named {
            name: name.clone(),
            doc: self.copy_text(object, "doc")?,
            aliases: self.type_aliases(object, scope)?,
            is_imported: self.document == Document::Import,
        };
        self.types.nodes[id.0] =
            Type { kind, named: Some(named.into()), properties: self.type_properties(object)? };

        let Some(first) = first else {
            self.names.insert(name.full.clone(), (id, Progress::Defined));
            return Ok(id);
        };
        self.repeated.push((first, id));
        // A root that repeats an import stays a definition, because its sketch is that of a definition.
        Ok(if outer.is_root { id } else { first })
    }

    fn type_aliases(&mut self, object: &Object, scope: Scope<'_>) -> Result<Names, String> {
        let mut aliases = Names::default();
        for alias in scope.aliases(object)? {
            let (space, short) = alias.rsplit_once('.').unwrap_or((scope.space, alias));
            self.check_name(short, "alias", scope)?;
            self.insert(&mut aliases, if space == scope.space { short } else { alias })?;
        }
        Ok(aliases)
    }

    fn symbols(&mut self, object: &Object, scope: Scope<'_>) -> Result<Kind, String> {
        let mut symbols = Names::default();
        for symbol in scope.strings(object, "symbols")? {
            self.check_name(symbol, "symbol", scope)?;
            if !self.insert(&mut symbols, symbol)? {
                return Err(scope.error(format!("the symbol '{symbol:.100}' is defined twice")));
            }
        }
        let default = text(object, "default");
        if let Some(default) = default.filter(|it| self.is_strict() && symbols.position(it).is_none()) {
            return Err(scope.error(format!("the default '{default:.100}' is not one of its symbols")));
        }
        Ok(Kind::Enum(Enum { symbols, default: self.copy_text(object, "default")? }.into()))
    }

    fn record(&mut self, object: &Object, scope: Scope<'_>) -> Result<Kind, String> {
        let (is_error, list) = (text(object, "type") == Some("error"), scope.list(object, "fields")?);
        self.charge(LIST_BYTES + size_of::<Field>() * list.len())?;
        let mut record = Record { is_error, fields: Vec::with_capacity(list.len()), ..Record::default() };
        for (position, json) in list.iter().enumerate() {
            let object = json.as_object().ok_or_else(|| scope.error("each field must be an object"))?;
            let name = scope.text(object, "name", "each field")?;
            self.check_name(name, "field name", scope)?;
            self.charge(ENTRY_BYTES + 2 * name.len())?;
            self.look_up(name)?;
            if record.positions.insert(name.to_owned(), position).is_some() {
                return Err(scope.error(format!("the field '{name:.100}' is defined twice")));
            }
            record.fields.push(self.field(name, object, Scope { field: Some(name), ..scope })?);
        }
        Ok(Kind::Record(record.into()))
    }

    fn field(&mut self, name: &str, object: &Object, scope: Scope<'_>) -> Result<Field, String> {
        let id = self.any(object.get("type").ok_or_else(|| scope.error("it needs a \"type\""))?, scope)?;
        let order = match object.get("order").map(|it| it.as_str().unwrap_or("").to_lowercase()).as_deref() {
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            Some(_) => return Err(scope.error("\"order\" must be ascending, descending or ignore")),
        };
        let mut aliases = Names::default();
        for alias in scope.aliases(object)? {
            self.insert(&mut aliases, alias)?;
        }
        self.charge(object.get("default").map_or(0, copy_bytes))?;
        Ok(Field {
            name: name.to_owned(),
            id,
            doc: self.copy_text(object, "doc")?,
            default: object.get("default").map(|it| defaults::canonical(&self.types[id].kind, it)),
            order,
            aliases,
            properties: self.properties(object, |key| FIELD_ATTRIBUTES.contains(&key))?,
        })
    }

    fn finish(self) -> Result<Types, String> {
        let undefined = self.names.iter().filter_map(|(name, (id, progress))| match progress {
            Progress::Used(owner, field) => Some((id, name, owner.as_ref(), field.as_deref())),
            _ => None,
        });
        if let Some((_, name, owner, field)) = undefined.min_by_key(|it| it.0) {
            let reason = format!("the type '{name:.200}' is not defined here or in a reference");
            return Err(Scope { owner, field, ..Scope::ROOT }.error(reason));
        }
        let types = &self.types;
        if let Some((id, _)) = self.repeated.iter().find(|(a, b)| !is_same(types, &types[*a], &types[*b])) {
            return Err(format!("the type {:.200} has two different definitions", types[*id].label()));
        }
        Ok(self.types)
    }
}

fn fixed(object: &Object, scope: Scope<'_>) -> Result<Kind, String> {
    match object.get("size").and_then(Value::as_u64).filter(|size| *size <= FIXED_BYTES_MAX) {
        Some(size) => Ok(Kind::Fixed(size as usize, Decimal::of(object, Some(size)))),
        None => Err(scope.error(format!("\"size\" must be an integer from 0 to {FIXED_BYTES_MAX}"))),
    }
}

/// Compares two definitions, apart from docs and aliases. The named types in them are compared on their own.
fn is_same(types: &Types, a: &Type, b: &Type) -> bool {
    let same = |a: &TypeId, b: &TypeId| match (&types[*a].named, &types[*b].named) {
        (None, None) => is_same(types, &types[*a], &types[*b]),
        _ => a == b,
    };
    let same_field = |(a, b): (&Field, &Field)| {
        (&a.name, &a.default, a.order, &a.properties) == (&b.name, &b.default, b.order, &b.properties)
            && same(&a.id, &b.id)
    };
    a.properties == b.properties
        && match (&a.kind, &b.kind) {
            (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => same(a, b),
            (Kind::Union(a), Kind::Union(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
            }
            (Kind::Record(a), Kind::Record(b)) => {
                a.fields.len() == b.fields.len() && a.fields.iter().zip(&b.fields).all(same_field)
            }
            (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
            (Kind::Fixed(a, _), Kind::Fixed(b, _)) => a == b,
            (a, b) => a.name() == b.name(),
        }
}
