//! `cargo xtask tidy`: the rules of the code base that a tool can check, each with its reason.

mod imports;
mod layers;
mod links;
mod log_lines;
mod loggers;
mod modules;
mod patterns;
mod purity;
mod test_targets;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use self::layers::{Crate, Layer};

/// Names that say nothing about the concept inside.
const EMPTY_NAMES: &[&str] = &["utils.rs", "util.rs", "common.rs", "helpers.rs", "types.rs", "misc.rs"];

/// A file above this size says in its module documentation why it is one concept (`//! Long because …`).
const LINES_MAX: usize = 800;
/// Comments longer than this, in characters, do not fit beside a second window. Code is wrapped by rustfmt; a table of
/// values may be as wide as it is.
const COMMENT_WIDTH_MAX: usize = 120;

pub fn run() -> Result<()> {
    let root = crate::command::root();
    let mut faults = Vec::new();
    let mut crates = Vec::new();
    let files = tracked(root)?;
    let mut pages = BTreeMap::new();
    for path in &files {
        let Ok(text) = fs::read_to_string(root.join(path)) else { continue };
        check_text(root, path, &text, &mut faults);
        faults.extend(patterns::check(path, &text));
        crates.extend(Crate::parse(path, &text));
        if path.extension().is_some_and(|extension| extension == "rs") {
            check_source(path, &text, &mut faults);
            faults.extend(log_lines::check(path, &text));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.insert(path.clone(), links::Page::parse(&text));
        }
    }
    faults.extend(links::check(&files, &pages));
    faults.extend(layers::check(&crates));
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let mut logging = BTreeSet::new();
    for member in &crates {
        let manifest = read(&member.folder.join("Cargo.toml"));
        let sources = member.folder.join("src");
        logging.extend(loggers::of(member, &manifest));
        for file in files.iter().filter(|file| file.starts_with(&sources)) {
            faults.extend(test_targets::check(&manifest, file, &read(file)));
        }
        for target in files.iter().filter(|file| is_target(member, file)) {
            let modules = modules::of_target(root, target)?;
            if member.layer == Layer::Pure {
                faults.extend(purity::check(&modules));
            }
            faults.extend(imports::check(&modules, imports::orders_of(&member.name)));
        }
    }
    faults.extend(loggers::check(&logging, &read(Path::new(loggers::FILE))));
    if !faults.is_empty() {
        bail!("tidy found {} problems:\n{}", faults.len(), faults.join("\n"));
    }
    println!("tidy: no problems found");
    Ok(())
}

/// Returns whether `file` is the root of the library or of a binary of `member`.
fn is_target(member: &Crate, file: &Path) -> bool {
    file.strip_prefix(member.folder.join("src")).is_ok_and(|file| {
        file == Path::new("lib.rs") || file.ends_with("main.rs") || file.parent() == Some(Path::new("bin"))
    })
}

fn tracked(root: &Path) -> Result<Vec<PathBuf>> {
    let output =
        Command::new("git").args(["ls-files", "-z"]).current_dir(root).output().context("list files")?;
    let names = String::from_utf8(output.stdout).context("decode file names")?;
    Ok(names.split('\0').filter(|name| !name.is_empty()).map(PathBuf::from).collect())
}

/// What no file of the project may contain: marks of unfinished work, and references to Markdown files that do not exist.
fn check_text(root: &Path, path: &Path, text: &str, faults: &mut Vec<String>) {
    // This file names the marks, and the tests of `links` name files that do not exist.
    if path.ends_with("tidy.rs") || path.ends_with("tidy/links.rs") || path.starts_with("testdata") {
        return;
    }
    let shown = path.display();
    for word in ["FIXME", "XXX:"] {
        if text.contains(word) {
            faults.push(format!("{shown}: contains {word:?}"));
        }
    }
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    if !["rs", "md", "toml"].contains(&extension) {
        return;
    }
    for (number, line) in (1..).zip(text.lines()) {
        for pointer in pointers(line) {
            // Relative to the file, its crate, or the root.
            if !path.ancestors().skip(1).any(|dir| root.join(dir).join(pointer).exists()) {
                faults.push(format!("{shown}:{number}: there is no {pointer}"));
            }
        }
        if line.trim_start().starts_with("//") && line.chars().count() > COMMENT_WIDTH_MAX {
            faults.push(format!("{shown}:{number}: longer than {COMMENT_WIDTH_MAX} characters"));
        }
    }
}

/// Names of Markdown files in a line, as in `docs/formats/journal.md`; URLs are skipped.
fn pointers(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !(c.is_ascii_alphanumeric() || "/._-:".contains(c)));
    words.filter(|word| {
        word.len() > 3 && word.ends_with(".md") && !word.contains("://") && !word.contains('*')
    })
}

fn check_source(path: &Path, text: &str, faults: &mut Vec<String>) {
    let shown = path.display();
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if EMPTY_NAMES.contains(&name) {
        faults.push(format!("{shown}: name the file after the concept that it contains"));
    }
    let lines = text.lines().count();
    if lines > LINES_MAX && !text.lines().take(30).any(|line| line.starts_with("//! Long because")) {
        faults.push(format!(
            "{shown}: {lines} lines; split it, or say `//! Long because …` in its module documentation"
        ));
    }
    if !text.starts_with("//!")
        && !path.ends_with("build.rs")
        && path.components().any(|c| c.as_os_str() == "src")
    {
        faults.push(format!("{shown}: start the file with `//!` and say what the module owns"));
    }
    for word in ["todo!(", "unimplemented!(", "#[ignore", "thread::sleep"] {
        // A test that sleeps is slow or flaky; a program that sleeps hides an event that it should wait for.
        // Where there is no event, `// tidy: <word>` and the reason.
        if !path.ends_with("tidy.rs") && text.contains(word) && !text.contains(&format!("tidy: {word}")) {
            faults.push(format!("{shown}: contains {word}"));
        }
    }
}
