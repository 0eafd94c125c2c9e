//! Prints a schema as Avro for Java does: without whitespace, with attributes in a fixed order, and with each named
//! type defined where it is first used.
//!
//! A chain of named types can be much deeper than their text, so the printer keeps its own stack.

use std::collections::BTreeSet;

use ottla_budget::{Budget, OverBudget};
use serde_json::Value;

use super::model::{Field, Kind, Name, Named, Names, Properties, Type, TypeId, Types};

/// The variants of the output.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// Imported types are printed as names.
    Plain,
    /// As `Plain`, with sorted properties and aliases.
    Sorted,
    /// As `Sorted`, with one spelling for each number, and with a dot before a name that has no namespace.
    Identity,
    /// As `Plain`, with the definitions of imported types.
    Resolved,
    /// As `Identity`, with the definitions of imported types.
    ResolvedIdentity,
}

impl Style {
    fn is_sorted(self) -> bool {
        self == Self::Sorted || self.is_identity()
    }

    fn is_identity(self) -> bool {
        matches!(self, Self::Identity | Self::ResolvedIdentity)
    }
}

/// The output of the printer.
#[derive(Default)]
pub struct Printed {
    pub text: String,
    /// Whether a type without a namespace is named where a parser would not find it. Avro has no syntax for that.
    pub is_ambiguous: bool,
}

pub fn print(types: &Types, style: Style, budget: &Budget) -> Result<Printed, OverBudget> {
    budget.allocate(types.printing_bytes)?;
    let mut printer = Printer {
        types,
        style,
        full_names: types.full_names(),
        progress: vec![Progress::Unseen; types.nodes.len()],
        tasks: vec![Task::Type(types.root, "")],
        out: Printed::default(),
    };
    while let Some(task) = printer.tasks.pop() {
        let before = printer.out.text.len();
        match task {
            Task::Type(id, space) => {
                // A name is looked up among all others.
                budget.spend(24 + (types[id].label().len() + space.len()) as u64 / 8)?;
                if let Kind::Union(branches) = &types[id].kind {
                    budget.allocate(7 * size_of::<Task<'_>>() * branches.len())?;
                }
                printer.any(id, space);
            }
            Task::Text(text) => printer.out.text += &text,
            Task::Defined(id) => printer.progress[id.0] = Progress::Defined,
        }
        // While the text grows, it has three times its size.
        budget.allocate(3 * (printer.out.text.len() - before))?;
    }
    Ok(printer.out)
}

/// Prints a JSON value.
fn json(value: &Value, style: Style) -> String {
    if style.is_sorted() { sorted(value, style).to_string() } else { value.to_string() }
}

fn sorted(value: &Value, style: Style) -> Value {
    match value {
        Value::Array(items) => items.iter().map(|it| sorted(it, style)).collect(),
        Value::Object(entries) => {
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_unstable_by_key(|(key, _)| *key);
            Value::Object(entries.into_iter().map(|(key, it)| (key.clone(), sorted(it, style))).collect())
        }
        // JavaScript prints 1.0 as 1.
        Value::Number(number) if style.is_identity() && number.is_f64() => {
            let whole = number.as_f64().filter(|it| it.fract() == 0.0 && it.abs() < 9e18);
            whole.map_or_else(|| value.clone(), |it| (it as i64).into())
        }
        _ => value.clone(),
    }
}

/// Returns whether a short name is that of a kind of type. Such a name is printed with its namespace.
fn is_keyword(name: &str) -> bool {
    Kind::primitive(name).is_some() || ["record", "enum", "array", "map", "union", "fixed"].contains(&name)
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// Returns `,"key":"value"`, or nothing without a value.
fn attribute(key: &str, value: Option<&str>) -> String {
    value.map_or_else(String::new, |value| format!(",\"{key}\":{}", quoted(value)))
}

struct Printer<'a> {
    types: &'a Types,
    style: Style,
    full_names: BTreeSet<&'a str>,
    progress: Vec<Progress>,
    /// What remains to be printed, with the next part last.
    tasks: Vec<Task<'a>>,
    out: Printed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Unseen,
    Open,
    Defined,
}

enum Task<'a> {
    /// A type, and the namespace around it.
    Type(TypeId, &'a str),
    Text(String),
    Defined(TypeId),
}

impl<'a> Printer<'a> {
    fn any(&mut self, id: TypeId, space: &'a str) {
        let node = &self.types[id];
        if let Some(named) = &node.named {
            if named.is_imported && !matches!(self.style, Style::Resolved | Style::ResolvedIdentity) {
                self.progress[id.0] = Progress::Defined;
            }
            return match self.progress[id.0] {
                Progress::Unseen => self.definition(id, node, named, space),
                progress => self.reference(&named.name, progress, space),
            };
        }
        let (kind, properties) = (node.kind.name(), self.properties(&node.properties));
        match &node.kind {
            Kind::Union(branches) => {
                self.out.text.push('[');
                self.tasks.push(Task::Text("]".to_owned()));
                for (index, branch) in branches.iter().enumerate().rev() {
                    self.tasks.push(Task::Type(*branch, space));
                    self.tasks.extend((index > 0).then(|| Task::Text(",".to_owned())));
                }
            }
            Kind::Array(inner) | Kind::Map(inner) => {
                let key = if kind == "array" { "items" } else { "values" };
                self.out.text += &format!("{{\"type\":\"{kind}\",\"{key}\":");
                self.tasks.extend([Task::Text(properties + "}"), Task::Type(*inner, space)]);
            }
            _ if properties.is_empty() => self.out.text += &quoted(kind),
            _ => self.out.text += &format!("{{\"type\":\"{kind}\"{properties}}}"),
        }
    }

    fn reference(&mut self, name: &Name, progress: Progress, space: &str) {
        let short = name.short();
        if name.space().is_empty() && !space.is_empty() {
            let is_shadowed = self.full_names.contains(Name::new(short, space).full());
            self.out.is_ambiguous |= is_shadowed || progress == Progress::Open;
            let dot = if self.style.is_identity() { "." } else { "" };
            self.out.text += &quoted(&[dot, short].concat());
            return;
        }
        let is_taken = is_keyword(short) || self.full_names.contains(short);
        self.out.text += &quoted(if name.space() == space && !is_taken { short } else { name.full() });
    }

    fn definition(&mut self, id: TypeId, node: &'a Type, named: &'a Named, outer_space: &str) {
        let space = named.name.space();
        let kind = match &node.kind {
            Kind::Record(record) if record.is_error => "error",
            kind => kind.name(),
        };
        self.out.text += &format!(
            "{{\"type\":\"{kind}\"{}{}{}",
            attribute("name", Some(named.name.short())),
            attribute("namespace", (space != outer_space).then_some(space)),
            attribute("doc", named.doc.as_deref()),
        );
        self.progress[id.0] = Progress::Open;
        let end = self.properties(&node.properties) + &self.aliases(&named.aliases, space) + "}";
        self.tasks.extend([Task::Defined(id), Task::Text(end)]);
        match &node.kind {
            Kind::Record(record) => {
                self.out.text += ",\"fields\":[";
                self.tasks.push(Task::Text("]".to_owned()));
                for (index, field) in record.fields.iter().enumerate().rev() {
                    let comma = if index > 0 { "," } else { "" };
                    let start = format!("{comma}{{\"name\":{},\"type\":", quoted(&field.name));
                    let end = self.field_end(field);
                    self.tasks.extend([Task::Text(end), Task::Type(field.id, space), Task::Text(start)]);
                }
            }
            Kind::Enum(it) => {
                let default = attribute("default", it.default.as_deref());
                self.out.text += &format!(",\"symbols\":{}{default}", Value::from(it.symbols.list()));
            }
            Kind::Fixed(size, _) => self.out.text += &format!(",\"size\":{size}"),
            _ => {}
        }
    }

    fn field_end(&self, field: &Field) -> String {
        let default = field.default.as_ref().map(|it| format!(",\"default\":{}", json(it, self.style)));
        attribute("doc", field.doc.as_deref())
            + &default.unwrap_or_default()
            + &attribute("order", field.order)
            + &self.aliases(&field.aliases, "")
            + &self.properties(&field.properties)
            + "}"
    }

    fn aliases(&self, aliases: &Names, space: &str) -> String {
        let spell =
            |it: &String| if is_keyword(it) { Name::new(it, space).full().to_owned() } else { it.clone() };
        let mut aliases: Vec<_> = aliases.list().iter().map(spell).collect();
        if self.style.is_sorted() {
            aliases.sort_unstable();
        }
        if aliases.is_empty() { String::new() } else { format!(",\"aliases\":{}", Value::from(aliases)) }
    }

    fn properties(&self, properties: &Properties) -> String {
        let mut entries: Vec<_> = properties.0.iter().collect();
        if self.style.is_sorted() {
            entries.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        }
        entries.iter().map(|(key, it)| [",", &quoted(key), ":", &json(it, self.style)].concat()).collect()
    }
}
