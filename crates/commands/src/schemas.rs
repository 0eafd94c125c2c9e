//! `ottla schemas`: reads and changes a schema registry, which may be Ottla's or any other with Confluent's API.

mod describe;
pub(crate) mod file;
mod settings;
mod transfer;

use std::path::PathBuf;

use anyhow::{Context, Result};
use ottla_admin::pattern::Glob;
use ottla_registry_client::{RegistryClient, RegistryError, URL_CONFIG};
use ottla_schemas::SchemaKey;
use ottla_schemas::store::{Code, Deleted, Deletion, Normalize, Selector, Subject};
use serde_json::json;

use self::file::SchemaFile;
use crate::confirm::Consent;
use crate::connect::Options;
use crate::escape;
use crate::exit::{Reported, with_hint};
use crate::registry_option::{DEFAULT_URL, HINT, RegistryOption, is_foreign};
use crate::table::{Format, print_json};

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    connection: Options,
    #[command(flatten)]
    registry: RegistryOption,
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List the subjects of all contexts, each with its latest version
    List {
        /// Subjects or patterns [default: all]
        subjects: Vec<Glob>,
        /// Also list the subjects whose versions are all soft-deleted
        #[arg(long)]
        deleted: bool,
    },
    /// Print a version of a subject with its schema, or without arguments the settings of the registry
    #[command(alias = "get")]
    Describe {
        /// The subject, such as orders-value or :.context:orders-value. With --id, it only selects the context
        #[arg(value_parser = subject)]
        subject: Option<Subject>,
        #[command(flatten)]
        version: Version,
        /// The schema with this id or guid
        #[arg(long, value_parser = schema_key, conflicts_with_all = ["version", "version_option"])]
        id: Option<SchemaKey>,
        /// Print only the text of the schema
        #[arg(long)]
        schema_only: bool,
    },
    /// Add a schema to a subject as its next version, unless the subject has it already
    #[command(alias = "create")]
    Register {
        #[command(flatten)]
        file: SchemaFile,
        /// Store the schema with everything sorted whose order has no meaning
        #[arg(long)]
        normalize: bool,
    },
    /// Check whether a schema could be registered; exits with 1 if it is incompatible
    Check {
        #[command(flatten)]
        file: SchemaFile,
        /// Compare with this version only [default: as the subject's compatibility level says]
        #[arg(long, value_parser = selector)]
        version: Option<Selector>,
    },
    /// Delete a subject or one of its versions. Without --permanent, its records can still be decoded
    Delete {
        /// The subject
        #[arg(value_parser = subject)]
        subject: Subject,
        #[command(flatten)]
        version: Version,
        /// Remove the schema for good, so that the records with its id may no longer be decoded
        #[arg(long)]
        permanent: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Set the compatibility level, the mode or another config of a subject, a context or the whole registry
    Set(settings::Set),
    /// Remove settings, so that those of the context or the registry apply again
    Unset(settings::Unset),
    /// Write all schemas, configs and modes as JSON, which import reads
    Export {
        /// The file to write [default: stdout]
        file: Option<PathBuf>,
        /// The same as FILE
        #[arg(short = 'O', long, value_name = "FILE", hide = true, conflicts_with = "file")]
        to: Option<PathBuf>,
    },
    /// Copy another registry or an export into this one, with its ids and versions; can be repeated
    Import(transfer::Import),
}

#[derive(clap::Args)]
struct Version {
    /// A number, or latest
    #[arg(value_parser = selector)]
    version: Option<Selector>,
    /// The same as VERSION
    #[arg(long = "version", value_parser = selector, hide = true, conflicts_with = "version")]
    version_option: Option<Selector>,
}

impl Version {
    fn get(&self) -> Option<Selector> {
        self.version.or(self.version_option)
    }
}

fn subject(text: &str) -> Result<Subject, &'static str> {
    Some(Subject::new(text)).filter(|it| !it.is_global()).ok_or("a subject cannot be empty")
}

fn selector(text: &str) -> Result<Selector, &'static str> {
    Selector::parse(text).map_err(|_| "expected a number from 1 on, or latest")
}

fn schema_key(text: &str) -> Result<SchemaKey, &'static str> {
    let id = text.parse().ok().filter(|id| *id >= 0).map(SchemaKey::Id);
    id.or(text.parse().ok().map(SchemaKey::Guid)).ok_or("expected a number or a guid")
}

/// Returns the client, and whether it uses the default URL.
fn connect(
    connection: &Options,
    registry: &RegistryOption,
    own: &[(&str, &str)],
) -> Result<(RegistryClient, bool)> {
    let config = connection.config_anywhere(&[], own)?;
    if let Some(client) = registry.client(&config)? {
        return Ok((client, false));
    }
    let client = RegistryClient::from_config(&config.with(URL_CONFIG, DEFAULT_URL)?)?;
    Ok((client.expect("the config has a URL"), true))
}

/// Returns the subjects for shell completion.
pub fn names(connection: &Options, registry: &RegistryOption, timeout_ms: &str) -> Result<Vec<String>> {
    let (client, _) = connect(connection, registry, &[("request.timeout.ms", timeout_ms)])?;
    Ok(client.subjects(Deleted::Hidden)?.iter().map(Subject::to_string).collect())
}

pub fn run(args: Args) -> Result<()> {
    args.connection.start_log(None);
    let ((client, is_default), format) =
        (connect(&args.connection, &args.registry, &[])?, args.connection.output);
    let only_reads = matches!(
        args.action,
        Action::List { .. } | Action::Describe { .. } | Action::Check { .. } | Action::Export { .. }
    );
    if is_default && !only_reads && is_foreign(&client, &args.connection.config_anywhere(&[], &[])?) {
        let error =
            anyhow::anyhow!("the registry at {DEFAULT_URL} belongs to another cluster; nothing was changed");
        return Err(with_hint(error, HINT));
    }
    let outcome = match args.action {
        Action::List { subjects, deleted } => describe::list(
            &client,
            &subjects,
            if deleted { Deleted::Included } else { Deleted::Hidden },
            format,
        ),
        Action::Describe { subject, version, id, schema_only } => {
            let layout = if schema_only { None } else { Some(format) };
            match (id, subject.unwrap_or_default()) {
                (Some(key), hint) => describe::schema(&client, key, &hint, layout),
                (None, scope) if scope.name().is_empty() => settings::print(&client, &scope, format),
                (None, subject) => describe::version(&client, &subject, version.get(), layout),
            }
        }
        Action::Register { file, normalize } => register(
            &client,
            &file,
            if normalize { Normalize::Always } else { Normalize::AsConfigured },
            format,
        ),
        Action::Check { file, version } => check(&client, &file, version, format),
        Action::Delete { subject, version, permanent, consent } => {
            let deletion = if permanent { Deletion::Permanent } else { Deletion::Soft };
            delete(&client, (&subject, version.get()), deletion, &consent, format)
        }
        Action::Set(set) => set.run(&client, format),
        Action::Unset(unset) => unset.run(&client, format),
        Action::Export { file, to } => transfer::export(&client, file.or(to).as_deref()),
        Action::Import(import) => import.run(&client, &args.connection, format),
    };
    outcome.map_err(|error| match error.downcast_ref() {
        Some(RegistryError::Unreachable(cause)) if is_default && cause.starts_with(DEFAULT_URL) => {
            with_hint(error, format!("no registry is configured, so {DEFAULT_URL} was tried; {HINT}"))
        }
        _ => error,
    })
}

fn register(client: &RegistryClient, file: &SchemaFile, normalize: Normalize, format: Format) -> Result<()> {
    let (subject, schema) = (&file.subject, file.read(client)?);
    let (id, version) = client.register(subject, &schema, normalize).with_context(|| file.to_string())?;
    if format == Format::Json {
        return print_json(&json!({"subject": subject.as_str(), "version": version, "id": id}));
    }
    let version = version.map_or(String::new(), |version| format!(" version {version}"));
    println!("registered {}{version} with id {id}", escape::line(subject.as_str()));
    Ok(())
}

fn check(
    client: &RegistryClient,
    file: &SchemaFile,
    version: Option<Selector>,
    format: Format,
) -> Result<()> {
    let (subject, schema) = (&file.subject, file.read(client)?);
    let reasons = client.check(subject, &schema, version).with_context(|| file.to_string())?;
    let is_compatible = reasons.is_empty();
    if format == Format::Json {
        print_json(&json!({"subject": subject.as_str(), "compatible": is_compatible, "messages": reasons}))?;
    } else {
        let verdict = if is_compatible { "compatible" } else { "incompatible" };
        println!("{}", escape::line(&format!("{file} is {verdict} with {subject}")));
        reasons.iter().for_each(|reason| println!("  {}", escape::line(reason)));
    }
    if !is_compatible {
        return Err(Reported(1).into());
    }
    if client.versions(subject, Deleted::Hidden).is_ok_and(|versions| versions.is_empty()) {
        note!("{subject} has no versions yet, so there was nothing to compare with");
    }
    Ok(())
}

fn delete(
    client: &RegistryClient,
    (subject, version): (&Subject, Option<Selector>),
    deletion: Deletion,
    consent: &Consent,
    format: Format,
) -> Result<()> {
    // The prompt and both steps of a permanent deletion must mean the same version.
    let number = match version {
        Some(Selector::Latest) => Some(client.version(subject, Selector::Latest, Deleted::Hidden)?.version),
        Some(Selector::Number(number)) => Some(number),
        None => None,
    };
    let is_permanent = deletion == Deletion::Permanent;
    let what =
        number.map_or_else(|| format!("all versions of {subject}"), |it| format!("{subject} version {it}"));
    let what = escape::line(&what) + if is_permanent { " permanently" } else { "" };
    consent.confirm_on(&format!("delete {what}"), Some(&client.to_string()))?;
    let version = number.map(Selector::Number);
    let was_deleted = |error: &RegistryError| {
        [Code::SubjectSoftDeleted, Code::VersionSoftDeleted].iter().any(|it| error.code() == Some(*it as i64))
    };
    let versions = match client.delete(subject, version, Deletion::Soft) {
        Err(error) if !was_deleted(&error) => return Err(error.into()),
        _ if is_permanent => client.delete(subject, version, Deletion::Permanent)?,
        deleted => deleted.map_err(|error| with_hint(error, "--permanent removes it for good"))?,
    };
    if format == Format::Json {
        return print_json(
            &json!({"subject": subject.as_str(), "versions": versions, "permanent": is_permanent}),
        );
    }
    println!("deleted {what}");
    Ok(())
}
