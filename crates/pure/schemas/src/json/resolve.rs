//! Finds the target of a `$ref` in the schema itself or in its imports, and nowhere else.
//!
//! Identifiers are joined like URIs but need not be valid ones, because Confluent's registry accepts any `$id`.

use std::collections::BTreeMap;

use jsonschema::Draft;
use serde_json::Value;

/// The longest base URI. A longer `$id` identifies nothing, so that joining identifiers takes linear time.
const BASE_BYTES_MAX: usize = 1024;

/// The identifiers and anchors of a schema and its imports.
#[derive(Default)]
pub struct Resolver<'a> {
    /// The first is the schema's root.
    resources: Vec<Resource<'a>>,
    /// The resource of each object, by its address.
    owners: BTreeMap<usize, usize>,
    by_uri: BTreeMap<String, usize>,
    imports: BTreeMap<&'a str, usize>,
    anchors: BTreeMap<(usize, &'a str), &'a Value>,
}

/// A document, or a subschema with an `$id`.
struct Resource<'a> {
    root: &'a Value,
    base: String,
    draft: Draft,
    /// The resource that is the whole document.
    document: usize,
}

/// Returns what tells a subschema from an equal one in another place.
pub fn address(value: &Value) -> usize {
    std::ptr::from_ref(value).addr()
}

impl<'a> Resolver<'a> {
    /// Indexes a schema and its imports. An import without `$schema` has the draft of the schema.
    pub fn new(root: &'a Value, imports: &'a [(&'a str, Value)]) -> Self {
        let mut resolver = Self::default();
        resolver.add_document(root, "/".to_owned(), Draft::Draft7);
        for (name, document) in imports {
            let Resource { base, draft, .. } = &resolver.resources[0];
            let uri = if name.len() > BASE_BYTES_MAX { "/".to_owned() } else { join(base, split(name).0) };
            let resource = resolver.add_document(document, uri, *draft);
            resolver.imports.entry(name).or_insert(resource);
        }
        resolver
    }

    fn add_document(&mut self, root: &'a Value, uri: String, draft: Draft) -> usize {
        let (document, draft) = (self.resources.len(), declared_draft(root).unwrap_or(draft));
        let base = identified(root, &uri, draft).unwrap_or_else(|| uri.clone());
        self.by_uri.entry(uri).or_insert(document);
        self.add_resource(Resource { root, base, draft, document });
        self.index(root, document);
        document
    }

    fn add_resource(&mut self, resource: Resource<'a>) -> usize {
        self.by_uri.entry(resource.base.clone()).or_insert(self.resources.len());
        self.resources.push(resource);
        self.resources.len() - 1
    }

    /// Indexes what may be a subschema. That includes the values of unknown keywords, as a pointer can lead there.
    fn index(&mut self, value: &'a Value, mut owner: usize) {
        let members = match value {
            Value::Object(members) => members,
            Value::Array(items) => return items.iter().for_each(|it| self.index(it, owner)),
            _ => return,
        };
        let Resource { root, ref base, draft, document } = self.resources[owner];
        if address(root) != address(value)
            && let Some(base) = identified(value, base, draft).filter(|it| it != base)
        {
            let draft = declared_draft(value).unwrap_or(draft);
            owner = self.add_resource(Resource { root: value, base, draft, document });
        }
        self.owners.insert(address(value), owner);
        let anchors = ["$anchor", "$dynamicAnchor"].map(|keyword| value[keyword].as_str());
        for anchor in anchors.into_iter().chain([id(value, draft).map(|it| split(it).1)]).flatten() {
            self.anchors.entry((owner, anchor)).or_insert(value);
        }
        for (keyword, member) in members {
            match (keyword.as_str(), member) {
                ("const" | "enum" | "default" | "examples", _) => {}
                (
                    "properties" | "patternProperties" | "definitions" | "$defs" | "dependencies"
                    | "dependentSchemas",
                    Value::Object(named),
                ) => named.values().for_each(|it| self.index(it, owner)),
                _ => self.index(member, owner),
            }
        }
    }

    fn owner(&self, subschema: &Value) -> usize {
        self.owners.get(&address(subschema)).copied().unwrap_or(0)
    }

    /// Returns the draft in which a subschema is written.
    pub fn draft(&self, subschema: &Value) -> Draft {
        self.resources[self.owner(subschema)].draft
    }

    /// Returns whether a subschema is part of an import.
    pub fn is_imported(&self, subschema: &Value) -> bool {
        self.resources[self.owner(subschema)].document != 0
    }

    /// Returns the target of a `$ref` of the subschema `from`.
    pub fn resolve(&self, from: &Value, reference: &str) -> Option<&'a Value> {
        let ((uri, fragment), owner) = (split(reference), self.owner(from));
        let fragment = percent_decoded(fragment);
        if uri.is_empty() {
            // Generators give every subschema an `$id`, and still write pointers from the document's root.
            let document = self.resources[owner].document;
            return self.find(owner, &fragment).or_else(|| self.find(document, &fragment));
        }
        let by_uri = || self.by_uri.get(&join(&self.resources[owner].base, uri));
        match (self.imports.get(uri), self.imports.get(reference)) {
            (None, Some(&import)) => self.find(import, &fragment).or(Some(self.resources[import].root)),
            (import, _) => self.find(*import.or_else(by_uri)?, &fragment),
        }
    }

    /// Returns the target of a `$dynamicRef` or `$recursiveRef`. Of the dynamic scope, only the root can override it.
    pub fn resolve_dynamic(&self, from: &Value, reference: &str) -> Option<&'a Value> {
        let (target, anchor) = (self.resolve(from, reference)?, split(reference).1);
        let is_dynamic = |it: &&Value| match anchor {
            "" => it["$recursiveAnchor"] == true,
            _ => it["$dynamicAnchor"] == anchor,
        };
        self.find(0, anchor).filter(|it| is_dynamic(it) && is_dynamic(&target)).or(Some(target))
    }

    fn find(&self, resource: usize, fragment: &str) -> Option<&'a Value> {
        let by_anchor = || self.anchors.get(&(resource, fragment)).copied();
        self.resources[resource].root.pointer(fragment).or_else(by_anchor)
    }
}

fn declared_draft(schema: &Value) -> Option<Draft> {
    let uri = schema["$schema"].as_str()?.trim_end_matches('#');
    Some(match uri.trim_start_matches("https://").trim_start_matches("http://") {
        "json-schema.org/draft-04/schema" => Draft::Draft4,
        "json-schema.org/draft-06/schema" => Draft::Draft6,
        "json-schema.org/draft/2019-09/schema" => Draft::Draft201909,
        "json-schema.org/draft/2020-12/schema" => Draft::Draft202012,
        _ => Draft::Draft7,
    })
}

fn id(schema: &Value, draft: Draft) -> Option<&str> {
    schema["$id"].as_str().or_else(|| schema["id"].as_str().filter(|_| draft == Draft::Draft4))
}

/// Returns the base URI that the `$id` of a subschema sets.
fn identified(schema: &Value, base: &str, draft: Draft) -> Option<String> {
    let uri = split(id(schema, draft)?).0;
    (!uri.is_empty()).then(|| join(base, uri)).filter(|it| it.len() <= BASE_BYTES_MAX)
}

/// Splits a reference into its URI and its fragment.
fn split(reference: &str) -> (&str, &str) {
    reference.split_once('#').unwrap_or((reference, ""))
}

/// Resolves a URI against a base, as in RFC 3986, section 5.2.
fn join(base: &str, uri: &str) -> String {
    if uri.split('/').next().is_some_and(|first| first.contains(':')) {
        return uri.to_owned();
    } else if let (true, Some((scheme, _))) = (uri.starts_with("//"), base.split_once(':')) {
        return format!("{scheme}:{uri}");
    }
    let host = base.find("://").map_or(0, |at| at + 3);
    let (origin, path) = base.split_at(base[host..].find('/').map_or(base.len(), |at| host + at));
    let directory = if uri.starts_with('/') { "" } else { path.rsplit_once('/').map_or("", |it| it.0) };
    let mut segments = vec![origin];
    for segment in directory.split('/').skip(1).chain(uri.trim_start_matches('/').split('/')) {
        match segment {
            "." => {}
            ".." => segments.truncate((segments.len() - 1).max(1)),
            _ => segments.push(segment),
        }
    }
    segments.join("/")
}

fn percent_decoded(text: &str) -> String {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let byte = piece.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend_from_slice(&piece.as_bytes()[if byte.is_some() { 2 } else { 0 }..]);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
