//! Generates Avro schemas, evolves them as users do, and damages their JSON.
//!
//! Named types are kept in a table and defined where they are first used, so an evolution leaves no name undefined.

use std::collections::BTreeSet;

use fastrand::Rng;
use serde_json::{Value, json};

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
const SPACES: [&str; 5] = ["a", "a", "a", "a.b", ""];
const DEPTH_MAX: usize = 4;

/// A schema in a form that is easy to change.
#[derive(Clone)]
pub struct Model {
    root: Type,
    definitions: Vec<Definition>,
}

#[derive(Clone)]
enum Type {
    /// A primitive type, and its JSON, which can have a logical type.
    Primitive(&'static str, Value),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Named(usize),
}

#[derive(Clone)]
struct Definition {
    space: &'static str,
    name: String,
    aliases: Vec<String>,
    body: Body,
}

#[derive(Clone)]
enum Body {
    Record(Vec<Field>),
    /// The symbols, and whether the first is the default.
    Enum(Vec<String>, bool),
    Fixed(usize),
}

#[derive(Clone)]
struct Field {
    name: String,
    aliases: Vec<String>,
    of: Type,
    has_default: bool,
}

fn pick<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())].clone()
}

fn plain(name: &'static str) -> Type {
    Type::Primitive(name, name.into())
}

fn primitive(rng: &mut Rng) -> Type {
    let name = pick(rng, &PRIMITIVES);
    let json = match (name, rng.u8(..4)) {
        ("bytes", 0 | 1) => json!({"type": name, "logicalType": "decimal", "precision": 50, "scale": 2}),
        ("int", 0) => json!({"logicalType": "date", "type": name}),
        (_, 0) => json!({"type": name}),
        _ => json!(name),
    };
    Type::Primitive(name, json)
}

/// Returns a union of the distinct branches of `types`.
fn union(types: impl IntoIterator<Item = Type>) -> Type {
    let branches =
        types.into_iter().flat_map(|it| if let Type::Union(branches) = it { branches } else { vec![it] });
    let mut seen = BTreeSet::new();
    let is_new = |it: &Type| {
        seen.insert(match it {
            Type::Primitive(name, _) => (*name, 0),
            Type::Array(_) | Type::Union(_) => ("array", 0),
            Type::Map(_) => ("map", 0),
            Type::Named(index) => ("named", *index),
        })
    };
    Type::Union(branches.filter(is_new).collect())
}

impl Definition {
    fn full_name(&self) -> String {
        if self.space.is_empty() { self.name.clone() } else { format!("{}.{}", self.space, self.name) }
    }
}

impl Model {
    /// Returns a schema that has finite values: each cycle passes through a union with null.
    pub fn random(rng: &mut Rng) -> Self {
        let mut model = Self { root: plain("null"), definitions: Vec::new() };
        model.root = if rng.u8(..4) == 0 { model.any(rng, 0) } else { model.record(rng, 0) };
        model
    }

    fn any(&mut self, rng: &mut Rng, depth: usize) -> Type {
        match rng.u8(..if depth < DEPTH_MAX { 16 } else { 9 }) {
            0..=3 => primitive(rng),
            4 => {
                let symbols = (0..rng.u8(1..5)).map(|n| format!("S{n}")).collect();
                let body = Body::Enum(symbols, rng.u8(..3) == 0);
                Type::Named(self.define(rng, body))
            }
            5 => {
                let body = Body::Fixed(rng.usize(..5));
                Type::Named(self.define(rng, body))
            }
            6..=8 if self.definitions.is_empty() => primitive(rng),
            6..=8 => {
                let mut branches = vec![plain("null")];
                branches.extend((0..rng.u8(1..3)).map(|_| Type::Named(rng.usize(..self.definitions.len()))));
                rng.shuffle(&mut branches);
                union(branches)
            }
            9 => Type::Array(self.any(rng, depth + 1).into()),
            10 => Type::Map(self.any(rng, depth + 1).into()),
            11 | 12 => union((0..rng.u8(1..5)).map(|_| self.any(rng, depth + 1))),
            _ => self.record(rng, depth),
        }
    }

    /// Adds a named type. Its short name may be that of one in another namespace.
    fn define(&mut self, rng: &mut Rng, body: Body) -> usize {
        let (index, space) = (self.definitions.len(), pick(rng, &SPACES));
        let mut name = format!("T{}", rng.usize(index.saturating_sub(2)..=index));
        let clashes = |it: &Definition| it.name == name && (it.space == space || it.space.is_empty());
        if space.is_empty() || self.definitions.iter().any(clashes) {
            name = format!("T{index}");
        }
        self.definitions.push(Definition { space, name, aliases: Vec::new(), body });
        index
    }

    fn record(&mut self, rng: &mut Rng, depth: usize) -> Type {
        let index = self.define(rng, Body::Record(Vec::new()));
        let count = rng.usize(usize::from(depth == 0)..5);
        let fields = (0..count).map(|n| self.field(rng, format!("f{n}"), depth + 1)).collect();
        self.definitions[index].body = Body::Record(fields);
        Type::Named(index)
    }

    fn field(&mut self, rng: &mut Rng, name: String, depth: usize) -> Field {
        Field { name, aliases: Vec::new(), of: self.any(rng, depth), has_default: rng.bool() }
    }

    /// Makes one change, which may be compatible in either direction, in both or in none.
    pub fn evolve(&mut self, rng: &mut Rng) {
        if self.definitions.is_empty() || rng.u8(..16) == 0 {
            self.root = self.changed(rng, self.root.clone());
            return;
        }
        let index = rng.usize(..self.definitions.len());
        let mut definition = self.definitions[index].clone();
        let fresh = rng.u32(10..1_000_000);
        match (&mut definition.body, rng.u8(..12)) {
            (_, 0) => definition.space = pick(rng, &SPACES),
            (_, 1 | 2) => {
                let spellings = [definition.name.clone(), definition.full_name(), "x.Other".to_owned()];
                definition.aliases.extend((rng.u8(..4) > 0).then(|| pick(rng, &spellings)));
                definition.name = format!("N{fresh}");
                if rng.u8(..3) == 0 {
                    definition.space = pick(rng, &SPACES);
                }
            }
            (Body::Fixed(size), _) => *size = rng.usize(..5),
            (Body::Enum(_, has_default), 3 | 4) => *has_default ^= true,
            (Body::Enum(symbols, _), 5) => rng.shuffle(symbols),
            (Body::Enum(symbols, _), 6..=8) if symbols.len() > 1 => {
                _ = symbols.remove(rng.usize(..symbols.len()))
            }
            (Body::Enum(symbols, _), _) => symbols.push(format!("S{fresh}")),
            (Body::Record(fields), choice) => self.change_fields(rng, fields, choice, format!("g{fresh}")),
        }
        self.definitions[index] = definition;
    }

    fn change_fields(&mut self, rng: &mut Rng, fields: &mut Vec<Field>, choice: u8, fresh: String) {
        if fields.is_empty() || choice < 5 {
            return fields.insert(rng.usize(..=fields.len()), self.field(rng, fresh, DEPTH_MAX - 1));
        }
        let index = rng.usize(..fields.len());
        let field = &mut fields[index];
        match choice {
            5 => _ = fields.remove(index),
            6 => {
                let old = std::mem::replace(&mut field.name, fresh);
                field
                    .aliases
                    .extend([old, format!("f{}", rng.u8(..12))].into_iter().filter(|_| rng.u8(..4) > 0));
            }
            7 => {
                field.has_default ^= true;
                rng.shuffle(fields);
            }
            _ => field.of = self.changed(rng, field.of.clone()),
        }
    }

    fn changed(&mut self, rng: &mut Rng, old: Type) -> Type {
        match (old, rng.u8(..8)) {
            (_, 0) => self.any(rng, DEPTH_MAX - 1),
            (old, 1) => union([plain("null"), old]),
            (old, 2) => union([old, self.any(rng, DEPTH_MAX - 1)]),
            (Type::Primitive("int" | "long" | "float" | "double", _), _) => {
                plain(pick(rng, &PRIMITIVES[2..6]))
            }
            (Type::Primitive("bytes" | "string", _), _) => plain(pick(rng, &PRIMITIVES[6..])),
            (Type::Array(inner), _) => Type::Array(self.changed(rng, *inner).into()),
            (Type::Map(inner), _) => Type::Map(self.changed(rng, *inner).into()),
            (Type::Union(mut branches), choice) if !branches.is_empty() => {
                let branch = branches.remove(rng.usize(..branches.len()));
                match choice {
                    3 => branch,
                    4 | 5 => Type::Union(branches),
                    _ => union(branches.into_iter().chain([self.changed(rng, branch)])),
                }
            }
            _ => primitive(rng),
        }
    }

    pub fn json(&self) -> Value {
        self.render(&self.root, &mut BTreeSet::new())
    }

    fn render(&self, of: &Type, defined: &mut BTreeSet<usize>) -> Value {
        match of {
            Type::Primitive(_, json) => json.clone(),
            Type::Array(inner) => json!({"type": "array", "items": self.render(inner, defined)}),
            Type::Map(inner) => json!({"values": self.render(inner, defined), "type": "map", "note": [1]}),
            Type::Union(branches) => branches.iter().map(|it| self.render(it, defined)).collect(),
            Type::Named(index) if defined.insert(*index) => {
                self.definition(&self.definitions[*index], defined)
            }
            Type::Named(index) => self.definitions[*index].full_name().into(),
        }
    }

    fn definition(&self, definition: &Definition, defined: &mut BTreeSet<usize>) -> Value {
        let mut json = match &definition.body {
            Body::Fixed(4) => json!({"type": "fixed", "size": 4, "logicalType": "decimal", "precision": 9}),
            Body::Fixed(size) => json!({"type": "fixed", "size": size}),
            Body::Enum(symbols, false) => json!({"type": "enum", "symbols": symbols, "doc": "é"}),
            Body::Enum(symbols, true) => json!({"type": "enum", "symbols": symbols, "default": symbols[0]}),
            Body::Record(fields) => {
                let fields = fields.iter().map(|field| {
                    let of = self.render(&field.of, defined);
                    let mut json = json!({"name": field.name, "type": of, "aliases": field.aliases});
                    if let Some(default) = self.default(&field.of).filter(|_| field.has_default) {
                        json["default"] = default;
                    }
                    json
                });
                json!({"type": "record", "fields": fields.collect::<Value>()})
            }
        };
        json["name"] = definition.name.as_str().into();
        json["namespace"] = definition.space.into();
        json["aliases"] = definition.aliases.clone().into();
        json
    }

    /// Returns a default. It is no object if the type may be a record, because Java rejects that within a cycle.
    fn default(&self, of: &Type) -> Option<Value> {
        Some(match of {
            Type::Primitive("null", _) => Value::Null,
            Type::Primitive("boolean", _) => json!(true),
            Type::Primitive("bytes" | "string", _) => json!("x"),
            Type::Primitive("double", _) => json!(0.5),
            Type::Primitive(..) => json!(7),
            Type::Array(_) => json!([]),
            Type::Map(_) => json!({}),
            Type::Union(branches) => {
                branches.iter().filter_map(|it| self.default(it)).rfind(|it| !it.is_object())?
            }
            Type::Named(index) => match &self.definitions[*index].body {
                Body::Enum(symbols, _) => json!(symbols[0]),
                Body::Fixed(size) => json!("x".repeat(*size)),
                Body::Record(_) => return None,
            },
        })
    }
}

/// Removes, repeats, adds or replaces one part of a schema's JSON.
pub fn damage(rng: &mut Rng, json: &mut Value) {
    let odd = json!([null, true, 3, -1, 1.5, 4_000_000_000u32, "", "int", "error", "T0", "S0", "f0", "a-b", "9", "a..T",
        "ünï", "NaN", "IGNORE", [], ["int"], [["int"]], [1], {"type": "long"}, {"type": "T0"}]);
    let odd = pick(rng, odd.as_array().map_or(&[], Vec::as_slice));
    match (json, rng.u8(..10)) {
        (Value::Array(items), choice) if !items.is_empty() && choice > 0 => {
            let index = rng.usize(..items.len());
            match choice {
                1 => items.push(items[index].clone()),
                2 => _ = items.remove(index),
                _ => damage(rng, &mut items[index]),
            }
        }
        (Value::Object(object), 0 | 1) => {
            object.insert(
                pick(rng, &["default", "default", "order", "doc", "aliases", "size", "x"]).to_owned(),
                odd,
            );
        }
        (Value::Object(object), choice) if !object.is_empty() => {
            let keys: Vec<_> = object.keys().cloned().collect();
            let key = if choice > 4 && object.contains_key("fields") {
                "fields".to_owned()
            } else {
                pick(rng, &keys)
            };
            if choice == 2 { _ = object.remove(&key) } else { damage(rng, &mut object[&key]) }
        }
        (json, _) => *json = odd,
    }
}
