//! Registering a schema. The review says whether it is compatible, and shows its difference from the latest version.
//!
//! Only the registry can tell who may change a subject, because a subject may be an alias of another.

use axum::http::StatusCode;
use ottla_admin::login::Visitor;
use ottla_registry_client::{RegistryClient, RegistryError, SubjectVersion, text};
use ottla_schemas::Format;
use ottla_schemas::limits::SUBJECT_BYTES_MAX;
use ottla_schemas::store::{Definition, Normalize, Reference, Subject};

use super::schemas::{compared, url};
use crate::controls::form::{Field, Form};
use crate::failure::Failure;
use crate::ui::cell::{Cell, Tone};
use crate::ui::code::{Code, Difference};
use crate::ui::page::{Page, SCHEMAS};
use crate::visit::{Outcome, Params, Reply, Visit};

/// The size of the largest schema that the form indents. Indenting a larger one could take it past the registry's size
/// limit.
const INDENTED_BYTES_MAX: usize = 512 << 10;

const FORMATS: [(Format, &str); 3] =
    [(Format::Avro, "Avro"), (Format::Protobuf, "Protobuf"), (Format::Json, "JSON Schema")];

pub async fn register(visit: &Visit) -> Outcome {
    let (registry, subject) = (&visit.console.registry, Subject::new(visit.params.get("subject").trim()));
    let named = subject.clone();
    let latest = registry.call(visit.party(), move |client| latest(client, &named)).await?;
    let proposed = latest.as_ref().map(|it| it.definition.clone()).unwrap_or_default();
    let references =
        proposed.references.iter().map(|it| format!("{}={}:{}\n", it.name, it.subject, it.version));
    let indented = Some(Code::indented(&proposed.text)).filter(|it| it.len() <= INDENTED_BYTES_MAX);
    let form = Form::new(visit, "Check", "/schemas")
        .field(Field::text("subject", "Subject").required().help("TOPIC-value or TOPIC-key.").half())
        .field(
            Field::select("type", "Type", FORMATS.map(|(format, label)| (format.name(), label)))
                .value(proposed.format.name())
                .half(),
        )
        .field(
            Field::lines("schema", "Schema", 16)
                .required()
                .value(indented.as_deref().unwrap_or(&proposed.text).trim_end()),
        )
        .field(
            Field::lines("references", "References", 2)
                .value(String::from_iter(references))
                .help("One NAME=SUBJECT:VERSION per line, for each schema that this one uses."),
        );
    let page = || Page::under(SCHEMAS, "Register a schema");
    let change = async {
        if subject.name().is_empty() || subject.as_str().len() > SUBJECT_BYTES_MAX {
            return Err(Failure::invalid(format!("A subject has a name of 1 to {SUBJECT_BYTES_MAX} bytes.")));
        }
        let schema = definition(&visit.params)?;
        let (own, named) = (own_client(visit)?, subject.clone());
        let config = registry.call(visit.party(), move |it| it.config(&named)).await?;
        if let Some(target) =
            config.as_ref().and_then(|it| it.get("alias")?.as_str()).filter(|it| !it.is_empty())
        {
            return Err(Failure::invalid(format!(
                "This subject is an alias. Register the schema under {target}."
            )));
        }
        let (named, new) = (subject.clone(), schema.clone());
        if visit.is_confirmed() {
            let register = move |shared: &RegistryClient| {
                own.as_ref().unwrap_or(shared).register(&named, &new, Normalize::AsConfigured)
            };
            let (id, version) = registry.call(visit.party(), register).await?;
            let shown = version.into_iter().fold(url("", &subject), |url, it| url.with("version", it));
            return Reply::done(shown, format!("Registered the schema with id {id}."));
        }
        let check = move |it: &RegistryClient| Ok((it.check(&named, &new, None)?, it.effective(&named)?));
        let (reasons, [level, _]) = registry.call(visit.party(), check).await?;
        if !reasons.is_empty() {
            let is_invalid = reasons[0].starts_with("Invalid schema");
            return Err(Failure::new(
                StatusCode::CONFLICT,
                if is_invalid { "The schema is not valid" } else { "The schema is not compatible" },
                reasons.join(" "),
            ));
        }
        let verdict = match (&latest, level.as_deref()) {
            (None, _) => Cell::text("This is the subject's first version"),
            (_, Some("NONE")) => Cell::badge("Not checked, because the level is NONE", Tone::Warn),
            (_, level) => Cell::badge("Compatible", Tone::Good).note(level.unwrap_or_default()),
        };
        let review = Form::review(visit, "Register schema", "/schemas");
        let page =
            page().with(review.fact("Subject", Cell::code(subject.as_str())).fact("Compatibility", verdict));
        let render = move || match latest {
            None => page.with(Code::new("Schema", &schema.text)),
            // The registry carries the metadata and the rules over.
            Some(SubjectVersion { version, definition, .. }) => {
                let old = compared(&Definition { metadata: None, rule_set: None, ..definition });
                page.with(Difference::new(
                    format!("Changes since version {version}"),
                    &old,
                    &compared(&schema),
                ))
            }
        };
        Ok(visit.console.offload(&visit.party(), render).await?.into())
    };
    form.submit(page(), change).await
}

fn latest(client: &RegistryClient, subject: &Subject) -> Result<Option<SubjectVersion>, RegistryError> {
    if subject.name().is_empty() || subject.as_str().len() > SUBJECT_BYTES_MAX {
        return Ok(None);
    }
    Ok(client.latest(std::slice::from_ref(subject))?.into_values().next())
}

fn definition(params: &Params) -> Result<Definition, Failure> {
    let reference = |line: &str| {
        let (name, target) = line.trim().rsplit_once('=')?;
        let (subject, version) = target.rsplit_once(':')?;
        Some(Reference {
            name: name.trim().to_owned(),
            subject: subject.trim().to_owned(),
            version: version.parse().ok()?,
        })
    };
    let lines = params.get("references").lines().filter(|line| !line.trim().is_empty());
    let references = lines.map(|line| {
        reference(line).ok_or_else(|| {
            Failure::invalid(format!("The reference {line:.200} is not NAME=SUBJECT:VERSION."))
        })
    });
    let text = text::clean(params.required("schema", "Schema")?);
    if text::enveloped(&text).is_some() {
        return Err(Failure::invalid(
            "This is a registry's request or response. Enter the schema in its field \"schema\", or pass the file to \
             ottla schemas register.",
        ));
    }
    Ok(Definition {
        format: Format::from_name(params.get("type")).ok_or_else(|| Failure::missing("Type"))?,
        text: text.into(),
        references: references.collect::<Result<Vec<_>, _>>()?.into(),
        ..Definition::default()
    })
}

/// Returns the visitor's own client of the registry, or `None` if all visitors share the console's.
pub(super) fn own_client(visit: &Visit) -> Result<Option<RegistryClient>, Failure> {
    let (client, user) = (visit.admin().client().clone(), visit.session().user.clone());
    match (&visit.console.config.visitor_registry, &user) {
        (Some(of), _) => {
            Ok(Some(of.0(Visitor { client, user, address: visit.address, is_local: visit.is_local })))
        }
        (None, None) if visit.is_local => Ok(None),
        (None, _) => {
            let reason = "The registry would see this console instead of you. Use the console of a node that serves \
                          the registry, or ottla schemas.";
            Err(Failure::new(StatusCode::FORBIDDEN, "Not allowed", reason))
        }
    }
}
