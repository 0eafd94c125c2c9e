//! Reads a crate's module tree, and the paths that its shipped code mentions.
//!
//! This works on tokens, so comments and strings never match, and `use` trees are expanded into whole paths. Items
//! marked `#[cfg(test)]` are skipped one by one; the code after them is read.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The segments of a path, such as `["std", "fs", "File"]`.
pub type Segments = Vec<String>;

/// One source file of a crate.
pub struct Module {
    /// Relative to the repository's root.
    pub file: String,
    /// Relative to the crate's root.
    pub name: Segments,
    /// Every path and identifier in the file, as written.
    pub paths: Vec<Segments>,
    /// The modules that it declares with `mod name;`.
    pub children: Vec<String>,
}

/// Returns the library modules of `crates/<name>`, without those that exist only in tests.
pub fn of_crate(root: &Path, name: &str) -> Result<Vec<Module>> {
    let mut modules = Vec::new();
    let mut pending: Vec<Segments> = vec![Vec::new()];
    while let Some(module) = pending.pop() {
        let stem = if module.is_empty() { "lib".to_owned() } else { module.join("/") };
        let file = format!("crates/{name}/src/{stem}.rs");
        let text = fs::read_to_string(root.join(&file)).with_context(|| format!("cannot read {file}"))?;
        let module = Module::parse(file, module, &text)?;
        pending.extend(
            module.children.iter().map(|child| [&module.name[..], std::slice::from_ref(child)].concat()),
        );
        modules.push(module);
    }
    Ok(modules)
}

impl Module {
    pub fn parse(file: String, name: Segments, text: &str) -> Result<Self> {
        let tokens: TokenStream = text.parse().map_err(|error| anyhow!("cannot tokenize {file}: {error}"))?;
        let mut module = Self { file, name, paths: Vec::new(), children: Vec::new() };
        module.read(tokens, &[]);
        Ok(module)
    }

    /// Collects the paths in `tokens`. `prefix` is the path before the braces of a `use` tree.
    fn read(&mut self, tokens: TokenStream, prefix: &[String]) {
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
                (TokenTree::Ident(_), _) => self.read_path(rest, prefix),
                (TokenTree::Group(group), _) => {
                    self.read(group.stream(), &[]);
                    after
                }
                _ => after,
            };
        }
    }

    /// Collects the path at the start of `tokens`, and returns the tokens after it.
    fn read_path<'a>(&mut self, mut tokens: &'a [TokenTree], prefix: &[String]) -> &'a [TokenTree] {
        let mut path = prefix.to_vec();
        while let [TokenTree::Ident(segment), after @ ..] = tokens {
            if segment != "self" {
                path.push(segment.to_string());
            }
            match after {
                [one, two, TokenTree::Group(tree), after @ ..] if is(one, ':') && is(two, ':') => {
                    self.read(tree.stream(), &path);
                    return after;
                }
                [one, two, after @ ..] if is(one, ':') && is(two, ':') => tokens = after,
                [TokenTree::Ident(keyword), TokenTree::Ident(_), after @ ..]
                    if keyword == "as" && !prefix.is_empty() =>
                {
                    tokens = after;
                    break;
                }
                _ => {
                    tokens = after;
                    break;
                }
            }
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
