//! Reads a crate's module tree, and the paths that its shipped code mentions.
//!
//! This works on tokens, so comments and strings never match, and `use` trees are expanded into whole paths. Items
//! marked `#[cfg(test)]` are skipped one by one; the code after them is read.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The segments of a path, such as `["std", "fs", "File"]`.
pub type Segments = Vec<String>;

/// One source file of a crate.
#[derive(Default)]
pub struct Module {
    /// Relative to the repository's root.
    pub file: String,
    /// Relative to the crate's root.
    pub name: Segments,
    /// Every path and identifier in the file, as written.
    pub paths: Vec<Segments>,
    /// The modules that it declares with `mod name;`.
    pub children: Vec<String>,
    /// The names that it imports with `use`, whatever their visibility, and the paths that they stand for.
    pub aliases: BTreeMap<String, Segments>,
    /// The paths that it imports with `use path::*`.
    pub globs: Vec<Segments>,
    /// The names of the items that it defines.
    pub items: Vec<String>,
}

const ITEM_KEYWORDS: [&str; 7] = ["const", "enum", "fn", "static", "struct", "trait", "type"];

/// Returns the modules of the library or binary whose root is the file `target`, without those of tests.
pub fn of_target(root: &Path, target: &Path) -> Result<Vec<Module>> {
    let mut modules = Vec::new();
    let mut pending = vec![(Segments::new(), target.to_owned())];
    while let Some((name, file)) = pending.pop() {
        let shown = file.display().to_string();
        let text = fs::read_to_string(root.join(&file)).with_context(|| format!("cannot read {shown}"))?;
        let module = Module::parse(shown, name, &text)?;
        for child in &module.children {
            let name = [&module.name[..], std::slice::from_ref(child)].concat();
            let file = match path_attribute(&text, child) {
                Some(path) => file.with_file_name(path),
                None => target.with_file_name(format!("{}.rs", name.join("/"))),
            };
            pending.push((name, file));
        }
        modules.push(module);
    }
    Ok(modules)
}

/// Returns the file that a `#[path]` attribute names for the module `child`.
fn path_attribute<'a>(text: &'a str, child: &str) -> Option<&'a str> {
    text.split("\n#[path = \"").skip(1).find_map(|rest| {
        let (path, item) = rest.split_once('"')?;
        item.split_once(';')?.0.ends_with(&format!("mod {child}")).then_some(path)
    })
}

impl Module {
    pub fn parse(file: String, name: Segments, text: &str) -> Result<Self> {
        let tokens: TokenStream = text.parse().map_err(|error| anyhow!("cannot tokenize {file}: {error}"))?;
        let mut module = Self { file, name, ..Self::default() };
        module.read(tokens, None);
        Ok(module)
    }

    /// Collects the paths in `tokens`. `prefix` is the path before the braces of a `use` tree.
    fn read(&mut self, tokens: TokenStream, prefix: Option<&[String]>) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let mut rest = &tokens[..];
        while let [first, after @ ..] = rest {
            rest = match (first, after) {
                (hash, [TokenTree::Group(attribute), item @ ..])
                    if is(hash, '#') && attribute.stream().to_string().replace(' ', "") == "cfg(test)" =>
                {
                    skip_item(item)
                }
                (TokenTree::Ident(keyword), [TokenTree::Ident(child), end, after @ ..])
                    if keyword == "mod" && is(end, ';') =>
                {
                    self.children.push(child.to_string());
                    after
                }
                // A visibility such as `pub(super)` imports nothing.
                (TokenTree::Ident(keyword), [TokenTree::Group(_), after @ ..]) if keyword == "pub" => after,
                (TokenTree::Ident(keyword), _) if keyword == "use" => self.read_path(after, Some(&[])),
                (TokenTree::Ident(keyword), [TokenTree::Ident(item), ..])
                    if ITEM_KEYWORDS.iter().any(|known| keyword == known) =>
                {
                    self.items.push(item.to_string());
                    after
                }
                // A lifetime such as `'static` defines nothing.
                (quote, [_, after @ ..]) if is(quote, '\'') => after,
                (star, _) if is(star, '*') && prefix.is_some() => self.read_path(rest, prefix),
                (TokenTree::Ident(_), _) => self.read_path(rest, prefix),
                (TokenTree::Group(group), _) => {
                    self.read(group.stream(), None);
                    after
                }
                _ => after,
            };
        }
    }

    /// Collects the path at the start of `tokens`, and returns the tokens after it.
    fn read_path<'a>(&mut self, mut tokens: &'a [TokenTree], prefix: Option<&[String]>) -> &'a [TokenTree] {
        let mut path = prefix.unwrap_or_default().to_vec();
        let mut renamed = None;
        while let [TokenTree::Ident(segment), after @ ..] = tokens {
            if segment != "self" {
                path.push(segment.to_string());
            }
            match after {
                [one, two, TokenTree::Group(tree), after @ ..] if is(one, ':') && is(two, ':') => {
                    self.read(tree.stream(), Some(&path));
                    return after;
                }
                [one, two, after @ ..] if is(one, ':') && is(two, ':') => tokens = after,
                [TokenTree::Ident(keyword), TokenTree::Ident(name), after @ ..]
                    if keyword == "as" && prefix.is_some() =>
                {
                    renamed = Some(name.to_string());
                    tokens = after;
                    break;
                }
                _ => {
                    tokens = after;
                    break;
                }
            }
        }
        match tokens {
            _ if prefix.is_none() => {}
            [star, after @ ..] if is(star, '*') => {
                self.globs.push(path.clone());
                tokens = after;
            }
            _ => self.aliases.extend(renamed.or(path.last().cloned()).map(|name| (name, path.clone()))),
        }
        self.paths.push(path);
        tokens
    }
}

fn is(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}

/// Returns the tokens after the item, field or statement at the start of `tokens`. A comma ends a field; in generics
/// it ends the skipping early, which only makes the checks stricter.
fn skip_item(tokens: &[TokenTree]) -> &[TokenTree] {
    let ends_item = |token: &TokenTree| match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        token => is(token, ';') || is(token, ','),
    };
    tokens.iter().position(ends_item).map_or(&[], |end| &tokens[end + 1..])
}

#[cfg(test)]
pub fn parsed(name: &str, text: &str) -> Module {
    let segments = name.split("::").filter(|segment| !segment.is_empty()).map(str::to_owned).collect();
    Module::parse(name.to_owned(), segments, text).unwrap()
}
