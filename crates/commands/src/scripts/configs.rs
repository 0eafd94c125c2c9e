//! `kafka-configs`: describes and alters the configs of topics, brokers and groups, client quotas and SCRAM users.

mod quotas;
mod resources;
mod scram;

use std::collections::BTreeSet;
use std::path::Path;

use ottla_client::Error;

use super::java;
use super::options::{Exit, Options, Outcome};
use super::session::{self, properties_of};

pub const OPTIONS: &str = "
    --bootstrap-controller <host:port>  Bootstrap controllers, instead of brokers
    --alter                             Change configs
    --describe                          Print configs
    --all                               Include static configs and defaults
    --entity-type <type>                topics, clients, users, brokers, broker-loggers, ips, client-metrics or groups
    --entity-name <name>                The topic, client id, user, broker id, IP address or group id
    --entity-default                    The defaults for all clients, users, brokers or IP addresses
    --add-config <configs>              The configs to set: a=1,b=[2,3]
    --add-config-file <file>            A properties file with the configs to set
    --delete-config <names>             The configs to delete: a,b
    --topic <name>                      Short for --entity-type topics --entity-name <name>
    --client <id>                       Select a client id
    --client-defaults                   Select the defaults of all clients
    --user <name>                       Select a user
    --user-defaults                     Select the defaults of all users
    --broker <id>                       Select a broker
    --broker-defaults                   Select the defaults of all brokers
    --broker-logger <id>                Select a broker's loggers
    --ip <address>                      Select an IP address
    --ip-defaults                       Select the defaults of all IP addresses
    --group <id>                        Select a group
    --client-metrics <name>             Select a client metrics subscription
";

/// Options that name an entity, and its type.
const NAMED: &[(&str, &str)] = &[
    ("topic", "topics"),
    ("client", "clients"),
    ("user", "users"),
    ("broker", "brokers"),
    ("broker-logger", "broker-loggers"),
    ("ip", "ips"),
    ("client-metrics", "client-metrics"),
    ("group", "groups"),
];

/// Options that name a default, and its type.
const DEFAULTS: &[(&str, &str)] = &[
    ("client-defaults", "clients"),
    ("user-defaults", "users"),
    ("broker-defaults", "brokers"),
    ("ip-defaults", "ips"),
];

/// All entity types, in the order in which Apache Kafka's tool lists them.
const TYPES: &str = "topics, clients, users, brokers, ips, client-metrics, groups, broker-loggers";

/// Types that have defaults.
const WITH_DEFAULTS: &[&str] = &["users", "clients", "brokers", "ips"];

/// Apache Kafka's message for a request that only brokers serve.
const UNSERVED: &str =
    "This Admin API is not yet supported when communicating directly with the controller quorum.";

/// An error after the options were parsed.
pub enum Failure {
    /// Printed as it is.
    Message(String),
    /// A failed request, printed with the command line.
    Request(Error),
    /// A missing file, printed with the command line.
    NoFile(String),
    /// A request that the node does not support.
    Unserved(String),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Unsupported { .. } => Self::Unserved(java::message(&error)),
            error => Self::Request(error),
        }
    }
}

impl From<ottla_admin::Error> for Failure {
    fn from(error: ottla_admin::Error) -> Self {
        java::cause(error).map_or_else(|error| Self::Message(error.to_string()), Self::from)
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::Message(message)
    }
}

pub type Done<T = ()> = Result<T, Failure>;

fn invalid<T>(message: impl Into<String>) -> Done<T> {
    Err(Failure::Message(message.into()))
}

/// The selected entities: types and names in command-line order. An empty name is the default of its type. A type
/// without a name selects all entities of that type.
pub struct Entities {
    types: Vec<String>,
    names: Vec<String>,
}

impl Entities {
    fn of(options: &Options) -> Done<Self> {
        let (mut types, mut names) = (Vec::new(), Vec::new());
        types.extend(options.values("entity-type").map(str::to_owned));
        for (option, value) in options.all() {
            match option {
                "entity-name" => names.push(value.unwrap_or_default().to_owned()),
                "entity-default" => names.push(String::new()),
                _ => {}
            }
        }
        for (option, kind) in NAMED.iter().chain(DEFAULTS).filter(|(option, _)| options.has(option)) {
            types.push((*kind).to_owned());
            names.push(options.value(option)?.unwrap_or_default().to_owned());
        }
        Ok(Self { types, names })
    }

    fn has(&self, kind: &str) -> bool {
        self.types.iter().any(|found| found == kind)
    }

    /// Returns the type of the first entity and its name, if it has one.
    fn first(&self) -> (&str, Option<&str>) {
        (self.types.first().map_or("", String::as_str), self.names.first().map(String::as_str))
    }
}

/// The configs to set and to delete.
pub struct Changes {
    set: Vec<(String, String)>,
    delete: Vec<String>,
}

impl Changes {
    fn names(&self) -> impl Iterator<Item = &str> {
        self.set.iter().map(|(name, _)| name).chain(&self.delete).map(String::as_str)
    }
}

pub fn run(options: &Options) -> Outcome {
    let actions = ["alter", "describe"].into_iter().filter(|action| options.has(action));
    if actions.count() != 1 {
        let message = "Command must include exactly one action: --describe, --alter";
        return Err(Exit::Usage(message.into()));
    }
    options.exclude("describe", &["add-config", "delete-config"])?;
    act(options).map_err(|failure| {
        let with_args = |what: String| {
            let line = line_without_secrets(options);
            Exit::Failed(format!("Error while executing config command with args '{line}'\n{what}"))
        };
        match failure {
            Failure::Message(message) => Exit::Failed(message),
            Failure::Request(error) => with_args(java::exception(&error)),
            Failure::NoFile(path) => with_args(format!("java.nio.file.NoSuchFileException: {path}")),
            Failure::Unserved(_) if options.has("bootstrap-controller") => with_args(UNSERVED.into()),
            Failure::Unserved(message) => Exit::Failed(message),
        }
    })
}

/// Returns the command line for an error message, without the value of `--add-config` if that may contain a secret.
fn line_without_secrets(options: &Options) -> String {
    let may_be_secret =
        |configs: &&str| ["password", "secret", "jaas", ".key"].iter().any(|word| configs.contains(word));
    let secrets = options.values("add-config").filter(may_be_secret);
    secrets.fold(options.line().to_owned(), |line, configs| line.replace(configs, "[hidden]"))
}

fn act(options: &Options) -> Done {
    let entities = Entities::of(options)?;
    check(options, &entities)?;
    let file = options.value("command-config")?;
    if let Some(missing) = file.filter(|path| !Path::new(path).exists()) {
        return Err(Failure::NoFile(missing.to_owned()));
    }
    let admin = session::open(options).map_err(Exit::message)?;
    if options.has("describe") {
        return match entities.first().0 {
            "users" if entities.types.len() == 1 && !entities.names.iter().any(String::is_empty) => {
                quotas::describe(&admin, &entities)?;
                scram::describe(&admin, &entities.names)
            }
            "users" | "clients" | "ips" => quotas::describe(&admin, &entities),
            _ => resources::describe(&admin, &entities, options.has("all")),
        };
    }
    let (kind, name) = entities.first();
    let Some(name) = name.filter(|_| entities.types.len() == entities.names.len()) else {
        return invalid("An entity name must be specified for every entity type");
    };
    let changes = changes(options)?;
    match kind {
        "users" if entities.types.len() == 1 && changes.names().any(scram::is_credential) => {
            quotas::check(&entities, &changes)?;
            if name.is_empty() {
                return invalid(
                    "The use of --entity-default or --user-defaults is not allowed with User SCRAM Credentials using \
                     --bootstrap-server.",
                );
            }
            if !changes.names().all(scram::is_credential) {
                return invalid(
                    "Cannot alter both quota and SCRAM credential configs simultaneously for 'users' using \
                     --bootstrap-server.",
                );
            }
            scram::alter(&admin, name, &changes)?;
        }
        "users" | "clients" | "ips" => quotas::alter(&admin, &entities, &changes)?,
        _ => resources::alter(&admin, kind, name, &changes)?,
    }
    match name {
        "" => println!("Completed updating default config for {kind} in the cluster."),
        _ => println!("Completed updating config for {} {name}.", singular(kind)),
    }
    Ok(())
}

/// A type without its last letter, which makes `client-metric` too.
fn singular(kind: &str) -> &str {
    kind.strip_suffix('s').unwrap_or(kind)
}

fn check(options: &Options, entities: &Entities) -> Done {
    let mut seen = BTreeSet::new();
    let twice: Vec<_> =
        entities.types.iter().filter(|kind| !seen.insert(*kind)).map(String::as_str).collect();
    if !twice.is_empty() {
        return invalid(format!("Duplicate entity type(s) specified: {}", twice.join(",")));
    }
    let controller = options.has("bootstrap-controller");
    if !options.has("bootstrap-server") && !controller {
        return invalid("Either --bootstrap-server or --bootstrap-controller must be specified.");
    }
    if let Some(wrong) = entities.types.iter().find(|kind| !TYPES.split(", ").any(|known| known == *kind)) {
        return invalid(format!(
            "Invalid entity type {wrong}, the entity type must be one of {TYPES} with a --bootstrap-server or \
             --bootstrap-controller argument"
        ));
    }
    if entities.types.is_empty() {
        return invalid("At least one entity type must be specified");
    }
    if entities.types.len() > 1
        && !(entities.types.len() == 2 && entities.has("users") && entities.has("clients"))
    {
        return invalid("Only 'users' and 'clients' entity types may be specified together");
    }
    let general = ["entity-name", "entity-type", "entity-default"].iter().any(|name| options.has(name));
    if general && NAMED.iter().chain(DEFAULTS).any(|(name, _)| options.has(name)) {
        return invalid(
            "--entity-{type,name,default} should not be used in conjunction with specific entity flags",
        );
    }
    if controller && options.has("bootstrap-server") {
        return invalid("Only one of --bootstrap-server or --bootstrap-controller can be specified");
    }
    let types = entities.types.join(",");
    let named = entities.names.iter().find(|name| !name.is_empty());
    if let Some(name) = named
        && (entities.has("brokers") || entities.has("broker-loggers"))
        && name.parse::<i32>().is_err()
    {
        return invalid(format!(
            "The entity name for {types} must be a valid integer broker id, but it is: {name}"
        ));
    }
    let default = entities.names.iter().any(String::is_empty);
    let may_default = WITH_DEFAULTS.iter().any(|kind| entities.has(kind));
    if options.has("describe") {
        if !may_default && options.has("entity-default") {
            return invalid(format!("--entity-default must not be specified with --describe of {types}"));
        }
        if entities.has("broker-loggers") && named.is_none() {
            return invalid(format!("An entity name must be specified with --describe of {types}"));
        }
        return Ok(());
    }
    if named.is_none() && !(may_default && default) {
        return invalid(match may_default {
            true => "An entity-name or default entity must be specified with --alter of users, clients, brokers or ips"
                .to_owned(),
            false => format!("An entity name must be specified with --alter of {types}"),
        });
    }
    match (options.has("add-config"), options.has("add-config-file")) {
        (true, true) => invalid("Only one of --add-config or --add-config-file must be specified"),
        (false, false) if !options.has("delete-config") => invalid(
            "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter",
        ),
        _ => Ok(()),
    }
}

fn changes(options: &Options) -> Done<Changes> {
    let mut set = Vec::new();
    if let Some(file) = options.value("add-config-file")? {
        set = properties_of(file).map_err(|exit| match exit.message() {
            // For a missing file, the message is only its path.
            message if message == file => Failure::NoFile(message),
            message => Failure::Message(message),
        })?;
    }
    if let Some(text) = options.value("add-config")? {
        set.extend(pairs(text)?);
    }
    let odd = |c: char| !(c.is_ascii_alphanumeric() || matches!(c, '$' | '.' | '_' | '-'));
    if let Some((name, _)) = set.iter().find(|(name, _)| name.contains(odd)) {
        return invalid(format!("Invalid character found for config key: {name}"));
    }
    let delete = options.values("delete-config").flat_map(|names| names.split(','));
    Ok(Changes { set, delete: delete.map(|name| name.trim().to_owned()).collect() })
}

/// Reads `a=1,b=[2,3]`. Brackets keep what is in them together and are no part of a value.
pub fn pairs(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut parts = outside_brackets(text, ',');
    while parts.len() > 1 && parts.last() == Some(&"") {
        parts.pop();
    }
    let pair = |part: &&str| match outside_brackets(part, '=')[..] {
        [name, value] => Some((name.trim().to_owned(), value.replace(['[', ']'], "").trim().to_owned())),
        _ => None,
    };
    parts.iter().map(pair).collect::<Option<_>>().ok_or_else(|| {
        "requirement failed: Invalid entity config: all configs to be added must be in the format \"key=val\" or  \
         \"key=[val1,val2]\" to group values which contain commas."
            .into()
    })
}

/// Splits at a character, but not where the next bracket is a closing one.
fn outside_brackets(text: &str, separator: char) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut from = 0;
    for (at, _) in text.match_indices(separator) {
        let rest = &text[at..];
        if rest.find(['[', ']']).is_none_or(|bracket| rest[bracket..].starts_with('[')) {
            parts.push(&text[from..at]);
            from = at + separator.len_utf8();
        }
    }
    parts.push(&text[from..]);
    parts
}
