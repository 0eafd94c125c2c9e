//! `ottla schemas set` and `unset`: the config and the mode of a subject, a context or all contexts.

use anyhow::Result;
use ottla_registry_client::RegistryClient;
use ottla_schemas::CompactJson;
use ottla_schemas::store::{ConfigUpdate, Force, Mode, Subject};
use serde_json::{Map, Value};

use crate::exit::{Usage, usage};
use crate::outcomes::Outcomes;
use crate::table::{Format, Table, print_json};

const MODE: &str = "mode";
const NAMES: [&str; 13] = [
    "compatibility",
    MODE,
    "normalize",
    "alias",
    "compatibilityGroup",
    "compatibilityPolicy",
    "validateFields",
    "validateNewSchemas",
    "validateRules",
    "defaultMetadata",
    "overrideMetadata",
    "defaultRuleSet",
    "overrideRuleSet",
];

#[derive(clap::Args)]
pub struct Set {
    /// An optional subject, :.context: or :.__GLOBAL:, and then settings such as compatibility=FULL or mode=READONLY
    #[arg(value_name = "[SUBJECT] NAME=VALUE", required_unless_present_any = ["compatibility", "mode"])]
    words: Vec<String>,
    /// The same as compatibility=LEVEL: NONE, or BACKWARD, FORWARD or FULL, each also with _TRANSITIVE
    #[arg(long, value_name = "LEVEL")]
    compatibility: Option<String>,
    /// The same as mode=MODE: READWRITE, READONLY or IMPORT
    #[arg(long)]
    mode: Option<String>,
    /// Allow mode=IMPORT although there are schemas already
    #[arg(long)]
    force: bool,
}

#[derive(clap::Args)]
pub struct Unset {
    /// An optional subject, :.context: or :.__GLOBAL:, and then names such as compatibility or mode
    #[arg(value_name = "[SUBJECT] NAME", required = true)]
    words: Vec<String>,
}

/// Returns a setting's name as the API spells it.
fn known(name: &str) -> Result<&'static str> {
    let name = if name.eq_ignore_ascii_case("compatibilityLevel") { NAMES[0] } else { name };
    match NAMES.into_iter().find(|known| known.eq_ignore_ascii_case(name)) {
        Some(known) => Ok(known),
        None => usage(format!("unknown setting {name}; expected one of {}", NAMES.join(", "))),
    }
}

/// Separates the scope from the settings. Without one, it is the default context.
fn split(words: &[String], is_setting: impl Fn(&str) -> bool) -> Result<(Subject, &[String])> {
    match words {
        // A variable that is not set must not select a whole context.
        [first, ..] if first.is_empty() => {
            usage("the subject is empty; leave it out for the default context")
        }
        [first, rest @ ..] if !is_setting(first) => Ok((Subject::new(first), rest)),
        _ => Ok((Subject::default(), words)),
    }
}

fn name(scope: &Subject) -> &str {
    if scope.is_global() { "the registry" } else { scope.as_str() }
}

impl Set {
    pub fn run(self, client: &RegistryClient, format: Format) -> Result<()> {
        let (scope, words) = split(&self.words, |word| word.contains('='))?;
        let options = [(NAMES[0], &self.compatibility), (MODE, &self.mode)];
        let options =
            options.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?)));
        let (mut update, mut mode) = (Map::new(), None);
        for word in words.iter().cloned().chain(options) {
            let (name, value) =
                word.split_once('=').ok_or_else(|| Usage(format!("{word}: expected NAME=VALUE")))?;
            let value = match known(name)? {
                MODE => {
                    mode = Some(Mode::parse(value).map_err(|error| Usage(format!("{word}: {error}")))?);
                    continue;
                }
                "alias" | "compatibilityGroup" => value.into(),
                _ => value.parse().unwrap_or_else(|_| Value::from(value.to_ascii_uppercase())),
            };
            update.insert(known(name)?.into(), value);
        }
        if !update.is_empty() {
            ConfigUpdate::read(CompactJson::of(&update).json()).map_err(|error| Usage(error.message))?;
        } else if mode.is_none() {
            return usage("nothing to set; add compatibility=LEVEL or mode=MODE");
        }
        let force = if self.force { Force::Yes } else { Force::No };
        let set_mode = || mode.map_or(Ok(()), |mode| client.set_mode(&scope, Some(mode.name()), force));
        let set_config = || if update.is_empty() { Ok(()) } else { client.set_config(&scope, Some(&update)) };
        // A read-only scope accepts no config.
        let outcome = match mode {
            Some(Mode::ReadWrite | Mode::Import) => set_mode().and_then(|()| set_config()),
            _ => set_config().and_then(|()| set_mode()),
        };
        let mut outcomes = Outcomes::new();
        outcomes.add(name(&scope), "changed", outcome);
        outcomes.print(format)
    }
}

impl Unset {
    pub fn run(self, client: &RegistryClient, format: Format) -> Result<()> {
        let (scope, words) = split(&self.words, |word| known(word).is_ok())?;
        let names = words.iter().map(|word| known(word)).collect::<Result<Vec<_>>>()?;
        if names.is_empty() {
            return usage("nothing to unset; add compatibility or mode");
        }
        let unset = || {
            if names.contains(&MODE) && client.mode(&scope)?.is_some() {
                client.set_mode(&scope, None, Force::No)?;
            }
            client.unset_config(&scope, &names)
        };
        let mut outcomes = Outcomes::new();
        outcomes.add(name(&scope), "changed", unset());
        outcomes.print(format)
    }
}

/// Prints the settings of a context or of all contexts.
pub fn print(client: &RegistryClient, scope: &Subject, format: Format) -> Result<()> {
    let [level, mode] = client.effective(scope)?;
    let mut all = Map::from_iter([(NAMES[0].to_owned(), level.into()), (MODE.to_owned(), mode.into())]);
    all.extend(client.config(scope)?.unwrap_or_default());
    if format == Format::Json {
        return print_json(&all.into());
    }
    let mut table = Table::new(&["name", "value"]);
    all.into_iter().for_each(|(name, value)| table.row([name.into(), value]));
    table.print(format)
}
