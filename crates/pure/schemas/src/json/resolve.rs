//! Finds the target of a `$ref` in the schema itself, in its imports or among the meta-schemas, and nowhere else.

use std::collections::BTreeMap;

use ottla_budget::{Budget, OverBudget};

use super::charge::{self, Lease};
use super::meta::{self, Draft};
use super::text::shortened;
use super::tree::{Kind, Value};
use super::uri::{join, percent_decoded, split};

/// The memory of an entry in one of the maps, without its text.
const ENTRY_BYTES: usize = 112;

/// The identifiers and anchors of a schema and its imports.
pub struct Resolver<'a> {
    budget: &'a Budget,
    /// The first is the schema.
    files: Vec<File<'a>>,
    /// The first is the schema's root.
    resources: Vec<Resource<'a>>,
    by_uri: BTreeMap<String, usize>,
    /// The resources of the imports by name, and those of the meta-schemas that are in use by location.
    imports: BTreeMap<&'a str, usize>,
    built_in: BTreeMap<&'static str, usize>,
    anchors: BTreeMap<(usize, &'a str), Source<'a>>,
}

/// A value, and the file that has it.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    /// The schema itself has the number 0.
    pub file: usize,
    pub value: Value<'a>,
}

/// The schema, an import or a meta-schema.
struct File<'a> {
    name: &'a str,
    /// The resource that is the whole file.
    resource: usize,
    /// The resource of each object, by its index.
    owners: Vec<u32>,
}

/// A file, or a subschema with an `$id`.
struct Resource<'a> {
    root: Source<'a>,
    base: Box<str>,
    draft: Draft,
}

impl<'a> Source<'a> {
    /// Returns another value of the same file.
    pub fn with(self, value: Value<'a>) -> Self {
        Self { value, ..self }
    }
}

impl<'a> Resolver<'a> {
    /// Indexes a schema.
    pub fn new(root: Value<'a>, budget: &'a Budget) -> Result<Self, OverBudget> {
        let mut resolver = Self {
            budget,
            files: Vec::new(),
            resources: Vec::new(),
            by_uri: BTreeMap::new(),
            imports: BTreeMap::new(),
            built_in: BTreeMap::new(),
            anchors: BTreeMap::new(),
        };
        resolver.add_file("", root, "/", Draft::V7)?;
        Ok(resolver)
    }

    /// Indexes an import. One without `$schema` has the draft of the schema.
    pub fn import(&mut self, name: &'a str, root: Value<'a>) -> Result<(), OverBudget> {
        charge::read(name.len(), self.budget)?;
        let uri = join(&self.resources[0].base, split(name).0, self.budget)?;
        let resource = self.add_file(name, root, uri.as_deref().unwrap_or("/"), self.resources[0].draft)?;
        self.imports.entry(name).or_insert(resource);
        Ok(())
    }

    fn add_file(
        &mut self,
        name: &'a str,
        root: Value<'a>,
        uri: &str,
        draft: Draft,
    ) -> Result<usize, OverBudget> {
        let (resource, draft) = (self.resources.len(), declared_draft(root).unwrap_or(draft));
        let source = Source { file: self.files.len(), value: root };
        self.budget.allocate(2 * ENTRY_BYTES + uri.len() + (root.index() + 1) * size_of::<u32>())?;
        let owners = vec![resource as u32; root.index() + 1];
        charge::push(&mut self.files, File { name, resource, owners }, self.budget)?;
        self.by_uri.entry(uri.to_owned()).or_insert(resource);
        let base = self.identified(root, uri, draft)?;
        self.add_resource(source, base.as_deref().unwrap_or(uri), draft)?;
        self.index(source, resource)?;
        Ok(resource)
    }

    fn add_resource(&mut self, root: Source<'a>, base: &str, draft: Draft) -> Result<usize, OverBudget> {
        self.budget.allocate(ENTRY_BYTES + base.len())?;
        self.by_uri.entry(base.to_owned()).or_insert(self.resources.len());
        let base = charge::copy(base, self.budget)?;
        charge::push(&mut self.resources, Resource { root, base, draft }, self.budget)?;
        Ok(self.resources.len() - 1)
    }

    /// Returns the base URI that the `$id` of a subschema sets.
    fn identified(&self, schema: Value<'_>, base: &str, draft: Draft) -> Result<Option<String>, OverBudget> {
        match id(schema, draft).map(|it| split(it).0) {
            None | Some("") => Ok(None),
            Some(uri) => join(base, uri, self.budget),
        }
    }

    /// Indexes what may be a subschema. That includes the values of unknown keywords, as a pointer can lead there.
    fn index(&mut self, source: Source<'a>, mut owner: usize) -> Result<(), OverBudget> {
        let value = source.value;
        self.budget.spend(1)?;
        if value.kind() != Kind::Object {
            return value.items().try_for_each(|it| self.index(source.with(it), owner));
        }
        self.budget.spend(8)?;
        let Resource { root, ref base, draft } = self.resources[owner];
        if root.value.index() != value.index()
            && let Some(base) = self.identified(value, base, draft)?.filter(|it| **it != **base)
        {
            owner = self.add_resource(source, &base, declared_draft(value).unwrap_or(draft))?;
        }
        self.files[source.file].owners[value.index()] = owner as u32;
        let anchors = ["$anchor", "$dynamicAnchor"].map(|keyword| value.get(keyword)?.as_str());
        for anchor in anchors.into_iter().chain([id(value, draft).map(|it| split(it).1)]).flatten() {
            self.budget.allocate(ENTRY_BYTES)?;
            charge::search(self.anchors.len(), anchor.len(), self.budget)?;
            self.anchors.entry((owner, anchor)).or_insert(source);
        }
        for (keyword, member) in value.members() {
            match keyword {
                "const" | "enum" | "default" | "examples" => {}
                "properties" | "patternProperties" | "definitions" | "$defs" | "dependencies"
                | "dependentSchemas"
                    if member.kind() == Kind::Object =>
                {
                    member.members().try_for_each(|(_, it)| self.index(source.with(it), owner))?;
                }
                _ => self.index(source.with(member), owner)?,
            }
        }
        Ok(())
    }

    fn owner(&self, subschema: Source<'_>) -> usize {
        self.files[subschema.file].owners[subschema.value.index()] as usize
    }

    /// Returns the draft in which a subschema is written.
    pub fn draft(&self, subschema: Source<'_>) -> Draft {
        self.resources[self.owner(subschema)].draft
    }

    /// Returns the number of values in a file.
    pub fn value_count(&self, file: usize) -> usize {
        self.files[file].owners.len()
    }

    /// Returns the place of a value for a message.
    pub fn place(&self, source: Source<'_>) -> Result<String, OverBudget> {
        Ok(format!("{}#{}", shortened(self.files[source.file].name, 100), source.value.pointer(self.budget)?))
    }

    /// Returns the target of a `$ref` of the subschema `from`.
    pub fn resolve(&mut self, from: Source<'a>, reference: &str) -> Result<Option<Source<'a>>, OverBudget> {
        // Decoding the fragment and its tokens copies them.
        let _memory = Lease::new(8 * reference.len(), self.budget)?;
        self.budget.spend(10 + reference.len() as u64 / 2)?;
        let ((uri, fragment), owner) = (split(reference), self.owner(from));
        let fragment = percent_decoded(fragment);
        if uri.is_empty() {
            // Generators give every subschema an `$id`, and still write pointers from the document's root.
            let whole = self.files[from.file].resource;
            return self
                .find(owner, &fragment)?
                .map_or_else(|| self.find(whole, &fragment), |it| Ok(Some(it)));
        }
        let resource = match (self.imports.get(uri), self.imports.get(reference)) {
            (Some(&import), _) => Some(import),
            (None, Some(&import)) => {
                return Ok(self.find(import, &fragment)?.or(Some(self.resources[import].root)));
            }
            (None, None) => match join(&self.resources[owner].base, uri, self.budget)? {
                Some(uri) => self.resource_at(&uri)?,
                None => None,
            },
        };
        resource.map_or(Ok(None), |it| self.find(it, &fragment))
    }

    /// Returns the resource with an absolute URI. A meta-schema is indexed at its first use.
    fn resource_at(&mut self, uri: &str) -> Result<Option<usize>, OverBudget> {
        if let Some(&resource) = self.by_uri.get(uri) {
            return Ok(Some(resource));
        }
        self.budget.spend(100)?;
        let Some((location, root)) = meta::find(uri) else { return Ok(None) };
        if !self.built_in.contains_key(location) {
            let resource = self.add_file(location, root, uri, Draft::V7)?;
            self.built_in.insert(location, resource);
        }
        Ok(Some(self.built_in[location]))
    }

    /// Returns the target of a `$dynamicRef` or `$recursiveRef`. Of the dynamic scope, only the schema's root can
    /// override it, and a meta-schema can for its vocabularies.
    pub fn resolve_dynamic(
        &mut self,
        from: Source<'a>,
        reference: &str,
    ) -> Result<Option<Source<'a>>, OverBudget> {
        let Some(target) = self.resolve(from, reference)? else { return Ok(None) };
        let anchor = split(reference).1;
        let _memory = Lease::new(4 * anchor.len(), self.budget)?;
        self.budget.spend(20)?;
        let is_dynamic = |it: &Source<'_>| match anchor {
            "" => it.value.get("$recursiveAnchor").is_some_and(Value::is_true),
            _ => it.value.get("$dynamicAnchor").and_then(Value::as_str) == Some(anchor),
        };
        let is_built_in = self.built_in.values().any(|it| *it == self.owner(target));
        let meta_schema = self.built_in.get(self.draft(target).location()).filter(|_| is_built_in);
        for &resource in [&0].into_iter().chain(meta_schema).filter(|_| is_dynamic(&target)) {
            if let Some(outer) = self.find(resource, anchor)?.filter(is_dynamic) {
                return Ok(Some(outer));
            }
        }
        Ok(Some(target))
    }

    /// Returns the value that a JSON pointer or an anchor names.
    fn find(&self, resource: usize, fragment: &str) -> Result<Option<Source<'a>>, OverBudget> {
        let root = self.resources[resource].root;
        let mut tokens = fragment.split('/');
        let mut found = (tokens.next() == Some("")).then_some(root.value);
        while let (Some(parent), Some(token)) = (found, tokens.next()) {
            self.budget.spend(2)?;
            charge::search(parent.count(), token.len(), self.budget)?;
            found = match parent.kind() {
                Kind::Array if token != "0" && token.starts_with(['0', '+']) => None,
                Kind::Array => token.parse().ok().filter(|it| *it < parent.count()).map(|it| parent.item(it)),
                _ if token.contains('~') => parent.get(&token.replace("~1", "/").replace("~0", "~")),
                _ => parent.get(token),
            };
        }
        charge::search(self.anchors.len(), fragment.len(), self.budget)?;
        Ok(found.map(|it| root.with(it)).or_else(|| self.anchors.get(&(resource, fragment)).copied()))
    }
}

fn declared_draft(schema: Value<'_>) -> Option<Draft> {
    schema.get("$schema")?.as_str().map(Draft::named)
}

fn id<'a>(schema: Value<'a>, draft: Draft) -> Option<&'a str> {
    let text = |keyword| schema.get(keyword)?.as_str();
    text("$id").or_else(|| (draft == Draft::V4).then(|| text("id"))?)
}
