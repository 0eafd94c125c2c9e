//! `ottla schemas export` and `import`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use ottla_admin::json::first_document;
use ottla_admin::units::plural;
use ottla_registry_client::{Export, RegistryClient, URL_CONFIG, import};
use ottla_schemas::Json;
use serde_json::json;

use crate::connect::Options;
use crate::exit::{self, Reported, Usage, usage};
use crate::interrupt::Interrupt;
use crate::print::labelled;
use crate::table::{Format, print_json};
use crate::{escape, text};

pub fn export(client: &RegistryClient, file: Option<&Path>) -> Result<()> {
    let export = Export::read(client)?;
    let text = export.to_json().json().indented();
    let Some(file) = file.filter(|file| file.as_os_str() != "-") else {
        println!("{text}");
        return Ok(());
    };
    std::fs::write(file, text + "\n").with_context(|| format!("write {}", file.display()))?;
    note!("exported {} to {}", plural(export.versions.len(), "version"), file.display());
    Ok(())
}

#[derive(clap::Args)]
pub struct Import {
    /// The URL of the source, which may contain USER:PASSWORD@, or a file that export has written; - is stdin
    #[arg(long, value_name = "URL|FILE")]
    from: String,
    /// A properties file with the credentials and trust store for the source. The other client configs apply only to
    /// the destination
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
}

impl Import {
    pub fn run(self, client: &RegistryClient, connection: &Options, format: Format) -> Result<()> {
        let source = self.read(connection)?;
        let interrupt = Interrupt::listen().context("install signal handlers")?;
        let report = import(client, &source, || interrupt.status().is_some())?;
        let printed = match format {
            Format::Json => print_json(&json!({
                "imported": report.imported,
                "unchanged": report.unchanged,
                "settings": report.settings,
                "conflicts": report.conflicts,
            })),
            Format::Table => {
                report.settings.iter().for_each(|setting| println!("set {}", escape::line(setting)));
                let (imported, conflicts) = (plural(report.imported, "version"), report.conflicts.len());
                println!(
                    "imported {imported}, {} unchanged, {}",
                    report.unchanged,
                    plural(conflicts, "conflict")
                );
                Ok(())
            }
        };
        report.conflicts.iter().for_each(|conflict| labelled("error", escape::line(conflict)));
        let failure = report.failure.map(anyhow::Error::from);
        failure.iter().for_each(exit::report);
        if let Some(code) = failure.as_ref().map(exit::code).or(interrupt.status()) {
            if report.left_importing > 0 {
                warning!("{} may still be in IMPORT mode", plural(report.left_importing, "subject"));
            }
            labelled("hint", "the import is incomplete; run it again to finish it");
            return Err(Reported(code).into());
        }
        if report.conflicts.is_empty() { printed } else { Err(Reported(1).into()) }
    }

    fn read(&self, connection: &Options) -> Result<Export> {
        // A URL may contain a password, so it must not be reported as a missing file.
        if self.from.contains(':') && !Path::new(&self.from).exists() {
            let own = Options {
                bootstrap: None,
                bootstrap_controller: None,
                bootstrap_default: "localhost:9092".into(),
                client_config: self.from_config.clone(),
                settings: vec![format!("{URL_CONFIG}={}", self.from)],
                ..connection.clone()
            };
            let client = RegistryClient::from_config(&own.config_anywhere(&[], &[])?).context("--from")?;
            return Export::read(&client.context("--from has no URL")?).context("read the source");
        }
        let from = &self.from;
        let content = if from == "-" { text::read_stdin() } else { text::read(from) };
        let content = content.map_err(|error| Usage(format!("read {from}: {error}")))?;
        let end = first_document(content.as_bytes()).map(|(_, rest)| content.len() - rest.len());
        let parsed =
            end.and_then(|end| Json::parse(&content.as_bytes()[..end])).map_err(|error| error.to_string());
        parsed
            .and_then(Export::from_json)
            .or_else(|error| usage(format!("{from} is not a valid export: {error}")))
    }
}
