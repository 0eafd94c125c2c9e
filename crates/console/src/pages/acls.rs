//! Listing, adding and deleting ACLs.

use ottla_admin::units;
use ottla_auth::acl::{CLUSTER_NAME, WILDCARD};
use ottla_client::admin::{AclBinding, AclFilter, Operation, PatternType, PermissionType, ResourceType};
use ottla_model::ErrorCode;

use super::propagation::settle;
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::{Actions, Text};
use crate::controls::table::List;
use crate::failure::Failure;
use crate::ui::blocks::{Empty, Notice};
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::{ACLS, Button, Page};
use crate::ui::url::Url;
use crate::visit::{Outcome, Params, Reply, Visit};

const LABELS: [&str; 6] = ["Principal", "Permission", "Operation", "Resource type", "Resource", "Host"];
const FIELDS: [&str; 7] = ["principal", "permission", "operation", "type", "resource", "pattern", "host"];

/// Returns the values for [`LABELS`].
fn cells(acl: &AclBinding) -> [Cell; 6] {
    let tone = if acl.permission_type == PermissionType::Allow { Tone::Good } else { Tone::Bad };
    let resource = Cell::code(&acl.resource_name);
    [
        Cell::text(&acl.principal),
        Cell::badge(acl.permission_type.camel_name(), tone),
        Cell::text(acl.operation.camel_name()),
        Cell::text(acl.resource_type.camel_name()),
        if acl.pattern_type == PatternType::Prefixed {
            resource.and_badge("Prefix", Tone::Neutral)
        } else {
            resource
        },
        Cell::code(&acl.host),
    ]
}

/// Reads an ACL from [`FIELDS`]. No part may be a filter's `Any` or `Match`, so it stands for exactly one ACL.
fn parse(params: &Params, operation: &str) -> Result<AclBinding, Failure> {
    let choose = |label: &str| Failure::invalid(format!("Choose a valid {label}."));
    let resource_type = ResourceType::from_name(params.get("type")).filter(|it| *it != ResourceType::Any);
    let resource_type = resource_type.ok_or_else(|| choose("resource type"))?;
    let pattern_type = PatternType::from_name(params.get("pattern"));
    let permission_type =
        PermissionType::from_name(params.get("permission")).filter(|it| *it != PermissionType::Any);
    let or =
        |name: &str, default: &str| if params.has(name) { params.get(name).into() } else { default.into() };
    Ok(AclBinding {
        resource_type,
        resource_name: or("resource", if resource_type == ResourceType::Cluster { CLUSTER_NAME } else { "" }),
        pattern_type: pattern_type
            .filter(|it| matches!(it, PatternType::Literal | PatternType::Prefixed))
            .ok_or_else(|| choose("pattern type"))?,
        principal: params.get("principal").into(),
        host: or("host", WILDCARD),
        operation: Operation::from_name(operation)
            .filter(|it| *it != Operation::Any)
            .ok_or_else(|| choose("operation"))?,
        permission_type: permission_type.ok_or_else(|| choose("permission"))?,
    })
}

pub async fn list(visit: &Visit) -> Outcome {
    let acls = match visit.admin().describe_acls(&AclFilter::default()).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
            let text =
                "Every client may do everything. Set authorizer.class.name on the nodes to enforce ACLs.";
            return Ok(Page::of(ACLS).with(Empty::new("lock", "The cluster has no authorizer", text)).into());
        }
        acls => acls?,
    };
    let rows = acls.iter().map(|acl| {
        let (permission, operation) = (acl.permission_type.name(), acl.operation.name());
        let (kind, pattern) = (acl.resource_type.name(), acl.pattern_type.name());
        let values = [&*acl.principal, permission, operation, kind, &acl.resource_name, pattern, &acl.host];
        let url = FIELDS
            .into_iter()
            .zip(values)
            .fold(Url::new("/acls/delete"), |url, (name, it)| url.with(name, it));
        let subject = format!("{operation} of {} on {}", acl.principal, acl.resource_name);
        cells(acl).into_iter().chain([Cell::default().and_action("Delete", &subject, url)]).collect()
    });
    let columns: Vec<_> = LABELS.map(Text).into_iter().chain([Actions]).collect();
    let empty = Empty::new("lock", "No ACLs", "The cluster has an authorizer, but no ACL has been added.");
    let page = Page::of(ACLS).button(Button::Primary, "Add ACLs", "/acls/add");
    Ok(page.with(List::new(visit, "ACL", &columns).table(rows.collect(), empty)).into())
}

pub async fn add(visit: &Visit) -> Outcome {
    let types = ResourceType::VALUES[1..].iter().map(|it| (it.name(), it.camel_name()));
    let operations = Operation::VALUES[1..].iter().map(|it| (it.name(), it.camel_name()));
    let form = Form::new(visit, "Add ACLs", "/acls")
        .field(Field::text("principal", "Principal").placeholder("User:alice").required().half())
        .field(Field::select("permission", "Permission", [("ALLOW", "Allow"), ("DENY", "Deny")]).half())
        .field(Field::select("type", "Resource type", types).half())
        .field(
            Field::select("pattern", "Pattern type", [("LITERAL", "Literal"), ("PREFIXED", "Prefixed")])
                .half(),
        )
        .field(
            Field::text("resource", "Resource name")
                .help("* matches all. Leave it empty for the cluster.")
                .half(),
        )
        .field(Field::text("host", "Host").placeholder("*").help("An IP address; empty for all.").half())
        .field(Field::select("operation", "Operations", operations).multiple());
    let change = async {
        let mut acls = Vec::new();
        for operation in visit.params.all("operation") {
            let mut acl = parse(&visit.params, operation)?;
            if acl.operation != Operation::All && !acl.resource_type.operations().contains(&acl.operation) {
                let (operation, kind) = (acl.operation.camel_name(), acl.resource_type.camel_name());
                return Err(Failure::invalid(format!(
                    "The resource type {kind} has no operation {operation}."
                )));
            }
            for text in [&mut acl.principal, &mut acl.resource_name, &mut acl.host] {
                *text = text.trim().into();
            }
            acls.push(acl);
        }
        if acls.is_empty() {
            return Err(Failure::invalid("Choose at least one operation."));
        }
        let doubts = ottla_admin::acls::doubts(&acls[0]);
        if !doubts.is_empty() && !visit.is_confirmed() {
            let notice = Notice::new(Tone::Warn, "These ACLs may have no effect").lines(doubts);
            return Form::review(visit, "Add anyway", visit.url().with("csrf", ""))
                .confirm_on(Page::under(ACLS, "Add ACLs").with(notice), None);
        }
        visit.admin().create_acls(&acls).await?.into_iter().collect::<Result<(), _>>()?;
        let filter = AclFilter::default();
        settle(
            visit,
            || visit.admin().describe_acls(&filter),
            |found| acls.iter().all(|acl| found.contains(acl)),
        )
        .await;
        Reply::done("/acls", format!("Added {}.", units::plural(acls.len(), "ACL")))
    };
    form.submit(Page::under(ACLS, "Add ACLs"), change).await
}

pub async fn delete(visit: &Visit) -> Outcome {
    let acl = parse(&visit.params, visit.params.get("operation"))?;
    let form = Form::new(visit, "Delete ACL", "/acls").dangerous().keep(&FIELDS);
    let form = LABELS.into_iter().zip(cells(&acl)).fold(form, |form, (label, cell)| form.fact(label, cell));
    let change = async {
        let filter = ottla_admin::acls::filter_of(&acl);
        let results = visit.admin().delete_acls(std::slice::from_ref(&filter)).await?;
        if results.into_iter().collect::<Result<Vec<_>, _>>()?.concat().is_empty() {
            return Err(Failure::not_found("This ACL does not exist."));
        }
        settle(visit, || visit.admin().describe_acls(&filter), |found| found.is_empty()).await;
        Reply::done("/acls", "Deleted the ACL.")
    };
    form.submit(Page::under(ACLS, "Delete the ACL"), change).await
}
