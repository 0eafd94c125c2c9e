//! Generates the reference part of `docs/configuration.md` from the config table, and tests that the page is current.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;

use ottla_metadata::configs;
use ottla_metadata::configs::{ConfigDef, Support, UpdateMode};
use ottla_server::config::DEFAULT_PROPERTIES;
use ottla_server::internals::READ_AT_START;

/// The text above this line of the page is written by hand.
const MARKER: &str = "<!-- Generated from here on. Run `UPDATE_EXPECT=1 cargo test -p ottla-server-tests config::reference`. -->\n";

/// Ignored configs are listed as `prefix.*` when at least this many share the prefix.
const FAMILY_SIZE_MIN: usize = 4;
const COLUMNS_MAX: usize = 120;

fn reference() -> String {
    let mut page = format!(
        "\n## Built-in properties\n\n`ottla server` uses these when no file is given.\n\n\
         ```properties\n{DEFAULT_PROPERTIES}```\n\n## Ottla's own configs\n\n\
         | Config | Set on | Type | Default | Meaning |\n|---|---|---|---|---|\n"
    );
    for (resource, table) in [
        ("broker", configs::ottla_broker()),
        ("topic", configs::ottla_topic()),
        ("group", configs::ottla_group()),
    ] {
        for def in table {
            let default = match def.synonyms.first() {
                Some(synonym) => format!("the broker's `{}`", synonym.name),
                None => def.default.map_or("none".to_owned(), |default| format!("`{default}`")),
            };
            let ConfigDef { name, kind, doc, .. } = def;
            let mark = if resource == "broker" && is_dynamic(def) { " †" } else { "" };
            writeln!(page, "| `{name}`{mark} | {resource} | {kind} | {default} | {doc} |").unwrap();
        }
    }

    page.push_str("\n## Apache Kafka's broker configs\n");
    statuses(&mut page, &kafkas(configs::all_broker(), configs::ottla_broker()), is_dynamic);
    let list = |names: &[&str]| wrapped(&names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>());
    writeln!(
        page,
        "\n### Dynamic in Apache Kafka only\n\nOttla ignores a dynamic value of these configs with a \
         warning. A value in the file has the status listed above.\n\n{}",
        list(READ_AT_START)
    )
    .unwrap();

    page.push_str("\n## Apache Kafka's topic configs\n");
    statuses(&mut page, &kafkas(configs::all_topic(), configs::ottla_topic()), |_| false);
    page
}

/// Returns the configs of `all` that are not Ottla's own.
fn kafkas(all: impl Iterator<Item = &'static ConfigDef>, own: &[ConfigDef]) -> Vec<&'static ConfigDef> {
    all.filter(|def| own.iter().all(|own| own.name != def.name)).collect()
}

fn is_dynamic(def: &ConfigDef) -> bool {
    def.mode != UpdateMode::ReadOnly && !READ_AT_START.contains(&def.name)
}

/// Appends one section for each status that occurs in `table`.
fn statuses(page: &mut String, table: &[&ConfigDef], is_marked: fn(&ConfigDef) -> bool) {
    let (mut honoured, mut ignored, mut tuning) = (Vec::new(), Vec::new(), Vec::new());
    let (mut partial, mut rejected) = (Notes::new(), Notes::new());
    for def in table {
        let mark = if def.support.takes_effect() && is_marked(def) { " †" } else { "" };
        let name = format!("`{}`{mark}", def.name);
        match def.support {
            Support::Honoured => honoured.push(name),
            Support::Partial(note) => partial.entry(note).or_default().push(name),
            Support::Ignored => ignored.push(family(def, table).unwrap_or(name)),
            Support::JvmTuning => tuning.push(name),
            Support::Rejected(reason) => rejected.entry(reason).or_default().push(name),
        }
    }
    ignored.dedup();
    for (title, body) in [
        ("Honoured", wrapped(&honoured)),
        ("Honoured in part", notes("Limitation", &partial)),
        ("Ignored with a warning", wrapped(&ignored)),
        ("JVM tuning, ignored with one shared warning", wrapped(&tuning)),
        ("Rejected", notes("Reason", &rejected)),
    ] {
        if !body.is_empty() {
            writeln!(page, "\n### {title}\n\n{body}").unwrap();
        }
    }
}

/// Returns the shortest `prefix.*` that matches `def`, enough other configs, and no config with another status.
fn family(def: &ConfigDef, table: &[&ConfigDef]) -> Option<String> {
    def.name.match_indices('.').map(|(dot, _)| &def.name[..=dot]).find_map(|prefix| {
        let mut members = table.iter().filter(|other| other.name.starts_with(prefix));
        let is_large = members.clone().count() >= FAMILY_SIZE_MIN;
        (is_large && members.all(|other| other.support == def.support)).then(|| format!("`{prefix}*`"))
    })
}

/// Config names, grouped by their note.
type Notes = BTreeMap<&'static str, Vec<String>>;

fn notes(heading: &str, notes: &Notes) -> String {
    let mut rows: Vec<String> =
        notes.iter().map(|(note, names)| format!("| {} | {note} |", names.join(", "))).collect();
    rows.sort();
    match rows.is_empty() {
        true => String::new(),
        false => format!("| Config | {heading} |\n|---|---|\n{}", rows.join("\n")),
    }
}

/// Joins `names` with commas into lines of at most [`COLUMNS_MAX`] columns.
fn wrapped(names: &[String]) -> String {
    let mut lines: Vec<String> = Vec::new();
    for name in names {
        match lines.last_mut() {
            Some(line) if line.len() + name.len() + 3 <= COLUMNS_MAX => write!(line, ", {name}").unwrap(),
            _ => lines.push(name.clone()),
        }
    }
    lines.join(",\n")
}

/// Appends the code under `path` to `code`, without tests and without the files that only validate configs.
fn read_code(path: &Path, code: &mut String) {
    let skipped = ["config/dynamic.rs", "config/rules.rs", "config/support.rs", "tests.rs"];
    if path.is_dir() {
        for entry in std::fs::read_dir(path).unwrap() {
            read_code(&entry.unwrap().path(), code);
        }
    } else if path.extension().is_some_and(|ext| ext == "rs")
        && !skipped.iter().any(|name| path.ends_with(name))
    {
        let text = std::fs::read_to_string(path).unwrap();
        code.push_str(text.split("#[cfg(test)]\nmod tests {").next().unwrap());
    }
}

#[test]
fn configuration_page_matches_the_config_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../", "docs/configuration.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (written, _) = page.split_once(MARKER).expect("the page contains the marker");
    let expected = format!("{written}{MARKER}{}", reference());
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(path, &expected).unwrap();
    } else {
        assert!(page == expected, "docs/configuration.md is stale; UPDATE_EXPECT=1 rewrites it");
    }
}

/// This catches a row that is marked as honoured before any code names it. It cannot show that the value is used.
#[test]
fn every_honoured_config_is_named_by_the_code_of_a_node() {
    let mut code = String::new();
    for directory in [
        "src",
        "../admin/src/balancer",
        "../cli/src/mirrors.rs",
        "../pure/balancer/src",
        "../pure/metadata/src/configs/delivery.rs",
        "../pure/metadata/src/configs/pauses.rs",
        "../pure/metadata/src/configs/mirrors.rs",
        "../pure/controller/src",
        "../pure/coordinator/src",
        "../engines/providers/src",
        "../engines/remote-log/src",
        "../engines/store/src",
        "../engines/tls/src",
        "../engines/login/src",
    ] {
        read_code(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../server").join(directory), &mut code);
    }
    let between_quotes: BTreeSet<&str> = code.split('"').collect();
    let is_named = |name: &str| match name {
        "topic.policies.<name>.<key>" => code.contains("TopicPolicies"),
        name => between_quotes.contains(name),
    };
    let is_default_of_named = |name: &str| {
        configs::all_topic()
            .chain(configs::all_group())
            .any(|def| def.synonyms.iter().any(|synonym| synonym.name == name) && is_named(def.name))
    };
    // `Layers::group_in_range` derives the names of a group config's bounds from that of its broker default.
    let is_bound_of_named = |name: &str| {
        let defaults = [(".min.", "."), (".max.", "."), (".max.", ".num.")];
        name.starts_with("group.")
            && defaults.iter().any(|(bound, plain)| is_default_of_named(&name.replacen(bound, plain, 1)))
    };
    let unread: Vec<&str> = configs::all_broker()
        .chain(configs::all_topic())
        .chain(configs::all_group())
        .chain(configs::all_client_metrics())
        .filter(|def| def.support.takes_effect() && !is_named(def.name))
        .filter(|def| !is_default_of_named(def.name) && !is_bound_of_named(def.name))
        .map(|def| def.name)
        .collect();
    assert!(unread.is_empty(), "marked as honoured, but never read: {unread:?}");
}
