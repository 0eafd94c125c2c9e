//! `ottla acls`: lists, adds and removes ACLs, and checks what they allow.

use std::convert::Infallible;
use std::net::IpAddr;

use anyhow::{Result, ensure};
use clap::builder::{NonEmptyStringValueParser, PossibleValue, PossibleValuesParser, TypedValueParser};
use ottla_admin::acls::{self, Question, Role};
use ottla_admin::units::plural;
use ottla_auth::acl::{CLUSTER_NAME, GROUP_PREFIX, WILDCARD, parse_super_users};
use ottla_client::Admin;
use ottla_client::admin::{AclBinding, AclFilter, Operation, PatternType, PermissionType, ResourceType};
use serde_json::json;

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::exit::{Reported, Usage, usage};
use crate::outcomes::Outcomes;
use crate::select::principal;
use crate::table::{Format, Table, print_json};

/// The number of ACLs that one request changes, which is far below the limit of any controller.
const REQUEST_ACLS_MAX: usize = 500;

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// List all ACLs, or those that match the options; a resource selects all ACLs that apply to it
    List(Rules),
    /// Add an ACL for each combination of the principals, resources, operations and hosts
    Add(Rules),
    /// Remove the ACLs that match the options; those that deny are removed only with --deny
    Remove {
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        rules: Rules,
    },
    /// Print whether a principal may perform an operation on a resource, and why; exits with 0 only if it may
    Check(Check),
}

#[derive(clap::Args)]
pub struct Rules {
    /// The principals, such as Group:ops, User:alice or just alice; `User:*` stands for everyone
    #[arg(value_name = "PRINCIPAL", value_parser = principal)]
    principals: Vec<String>,
    /// The operations, separated by commas
    #[arg(short, long = "operation", value_name = "OPERATION", value_delimiter = ',')]
    #[arg(value_parser = operation(), ignore_case = true)]
    operations: Vec<Operation>,
    /// The operations of a producer: write, describe and create on topics; write and describe on transactional ids
    #[arg(long, requires = "topic", conflicts_with_all = ["operations", "deny"])]
    producer: bool,
    /// The operations of a consumer: read and describe on topics; read on groups
    #[arg(long, requires = "topic", conflicts_with_all = ["operations", "deny"])]
    consumer: bool,
    /// The client's IP address, or a range such as 10.0.0.0/8; may be repeated [default: any]
    #[arg(long = "host", value_name = "ADDRESS", value_parser = host)]
    hosts: Vec<String>,
    /// ACLs that deny, instead of those that allow
    #[arg(long)]
    deny: bool,
    /// The resource names are prefixes
    #[arg(long, conflicts_with = "cluster")]
    prefixed: bool,
    #[command(flatten)]
    resources: Resources,
}

/// The options that name resources. In an ACL, the name `*` stands for all resources of the type.
#[derive(clap::Args)]
#[command(next_help_heading = "Resources")]
struct Resources {
    /// A topic
    #[arg(short, long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Vec<String>,
    /// A group
    #[arg(short, long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    group: Vec<String>,
    /// A transactional id
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    transactional_id: Vec<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
    /// A delegation token
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    token: Vec<String>,
    /// A user, as the owner of delegation tokens
    #[arg(long, value_name = "PRINCIPAL", value_parser = token_owner)]
    token_owner: Vec<String>,
}

#[derive(clap::Args)]
pub struct Check {
    /// The principal, such as User:alice or just alice
    #[arg(value_parser = principal)]
    principal: String,
    /// A group in the user's OAuth token, as ACLs name it, such as Group:ops or just ops; may be repeated
    #[arg(long, value_name = "GROUP", value_parser = NonEmptyStringValueParser::new())]
    member_of: Vec<String>,
    /// The operation
    #[arg(short, long, value_parser = operation(), ignore_case = true)]
    operation: Operation,
    /// The client's IP address [default: apply only the ACLs for all hosts]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
    /// The nodes' super.users, which they do not disclose, such as 'User:admin;User:ops'
    #[arg(long, value_name = "PRINCIPALS")]
    super_users: Option<String>,
    /// The nodes' allow.everyone.if.no.acl.found, which they do not disclose
    #[arg(long, value_name = "BOOL")]
    allow_everyone_if_no_acl_found: Option<bool>,
    #[command(flatten)]
    resource: Resources,
}

/// Returns a parser for `describe-configs`, `DescribeConfigs` and `DESCRIBE_CONFIGS`, which completes the first.
fn operation() -> impl TypedValueParser<Value = Operation> {
    let operations = Operation::VALUES.iter().filter(|operation| **operation != Operation::Any);
    let values = operations.map(|operation| {
        // Clap needs a `'static` name, and the few that are leaked live as long as the process anyway.
        let name: &'static str = option_value(*operation).leak();
        PossibleValue::new(name).aliases([operation.name(), operation.camel_name()])
    });
    PossibleValuesParser::new(values).try_map(|name| Operation::from_name(&name).ok_or("unknown operation"))
}

fn option_value(operation: Operation) -> String {
    operation.name().to_lowercase().replace('_', "-")
}

/// Writes an IPv6 address as Java prints it, because a broker compares single addresses as text.
fn host(text: &str) -> Result<String, Infallible> {
    Ok(match text.parse().map(|address: IpAddr| address.to_canonical()) {
        Ok(IpAddr::V6(address)) => address.segments().map(|segment| format!("{segment:x}")).join(":"),
        Ok(address) => address.to_string(),
        Err(_) => text.to_owned(),
    })
}

fn token_owner(text: &str) -> Result<String, String> {
    if text == WILDCARD { Ok(text.to_owned()) } else { principal(text) }
}

impl Resources {
    fn all(&self) -> Vec<(ResourceType, &str)> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::DelegationToken, &self.token),
            (ResourceType::User, &self.token_owner),
        ];
        let named = named.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, &**name)));
        named.chain(self.cluster.then_some((ResourceType::Cluster, CLUSTER_NAME))).collect()
    }
}

impl Rules {
    /// Returns the operations that the options select for a type of resource. None are selected without an option.
    fn operations(&self, resource_type: ResourceType) -> Result<Vec<Operation>> {
        let roles = [(self.producer, Role::Producer), (self.consumer, Role::Consumer)];
        let roles = roles.into_iter().filter(|(is_given, _)| *is_given);
        let of_roles = roles.flat_map(|(_, role)| role.operations(resource_type));
        let operations: Vec<_> = of_roles.chain(&self.operations).copied().collect();
        if operations.is_empty() && (self.producer || self.consumer) {
            return usage(format!("this role needs no ACL on a {resource_type}; use --operation for one"));
        }
        Ok(operations)
    }

    /// Returns a filter for each combination of the options. A missing option matches everything.
    fn filters(&self, unprefixed: PatternType, undenied: PermissionType) -> Result<Vec<AclFilter>> {
        let mut filters = Vec::new();
        for resource in or_any(self.resources.all()) {
            let resource_type = resource.map_or(ResourceType::Any, |(kind, _)| kind);
            let of_resource = AclFilter {
                resource_type,
                resource_name: resource.map(|(_, name)| name.into()),
                pattern_type: match resource {
                    _ if self.prefixed => PatternType::Prefixed,
                    Some(_) => unprefixed,
                    None => PatternType::Any,
                },
                permission_type: if self.deny { PermissionType::Deny } else { undenied },
                ..AclFilter::default()
            };
            for operation in or_any(self.operations(resource_type)?) {
                for principal in or_any(&self.principals) {
                    filters.extend(or_any(&self.hosts).into_iter().map(|host| AclFilter {
                        principal: principal.map(|principal| principal.as_str().into()),
                        host: host.map(|host| host.as_str().into()),
                        operation: operation.unwrap_or(Operation::Any),
                        ..of_resource.clone()
                    }));
                }
            }
        }
        Ok(filters)
    }

    /// Returns the ACLs to add, sorted.
    fn bindings(&self) -> Result<Vec<AclBinding>> {
        let binding = |filter: AclFilter| {
            let (Some(resource_name), Some(principal)) = (filter.resource_name, filter.principal) else {
                return usage("name a principal and a resource, such as: alice --topic orders");
            };
            if filter.operation == Operation::Any {
                return usage("choose the operations with --operation, --producer or --consumer");
            }
            if filter.operation != Operation::All {
                require_supported(filter.resource_type, filter.operation)?;
            }
            if self.prefixed && resource_name.ends_with(WILDCARD) {
                return usage(format!("`*` is no wildcard in the prefix {resource_name}; leave it out"));
            }
            let host = filter.host.unwrap_or_else(|| WILDCARD.into());
            // A controller stores any text, and an ACL with a host name would never apply.
            if &*host != WILDCARD && host.split('/').next().is_none_or(|ip| ip.parse::<IpAddr>().is_err()) {
                return usage(format!(
                    "--host {host}: expected an IP address, or a range such as 10.0.0.0/8"
                ));
            }
            let AclFilter { resource_type, pattern_type, operation, permission_type, .. } = filter;
            Ok(AclBinding {
                resource_type,
                resource_name,
                pattern_type,
                principal,
                host,
                operation,
                permission_type,
            })
        };
        let filters = self.filters(PatternType::Literal, PermissionType::Allow)?;
        let mut acls = filters.into_iter().map(binding).collect::<Result<Vec<_>>>()?;
        acls.sort();
        acls.dedup();
        Ok(acls)
    }
}

/// Returns the values, or one `None` if there are none.
fn or_any<T>(values: impl IntoIterator<Item = T>) -> Vec<Option<T>> {
    let values: Vec<_> = values.into_iter().map(Some).collect();
    if values.is_empty() { vec![None] } else { values }
}

fn require_supported(resource_type: ResourceType, operation: Operation) -> Result<()> {
    if resource_type.operations().contains(&operation) {
        return Ok(());
    }
    let supported: Vec<_> = resource_type.operations().iter().copied().map(option_value).collect();
    let (operation, supported) = (option_value(operation), supported.join(", "));
    usage(format!("{operation} is no operation on a {resource_type}, which has {supported}"))
}

pub fn run(args: Args) -> Result<()> {
    args.run_anywhere(async |admin, action, format| match action {
        Action::List(rules) => {
            table(&matching(&admin, &rules.filters(PatternType::Match, PermissionType::Any)?).await?)
                .print_or(format, "no ACL matches")
        }
        Action::Add(rules) => {
            let (mut outcomes, bindings) = (Outcomes::new(), rules.bindings()?);
            for doubt in
                std::collections::BTreeSet::from_iter(bindings.iter().flat_map(ottla_admin::acls::doubts))
            {
                warning!("{doubt}");
            }
            for acls in bindings.chunks(REQUEST_ACLS_MAX) {
                for (acl, outcome) in acls.iter().zip(admin.create_acls(acls).await?) {
                    outcomes.add(&acl.to_string(), "added", outcome);
                }
            }
            let denies_group = |it: &AclBinding| {
                it.permission_type == PermissionType::Deny && it.principal.starts_with(GROUP_PREFIX)
            };
            if bindings.iter().any(denies_group)
                && let Some(warning) = acls::ineffective_group_denials(admin.client()).await
            {
                warning!("{warning}");
            }
            outcomes.print(format)
        }
        Action::Remove { rules, consent } => remove(&admin, &rules, &consent, format).await,
        Action::Check(args) => check(&admin, &args, format).await,
    })
}

/// Returns the ACLs that match any filter, sorted.
async fn matching(admin: &Admin, filters: &[AclFilter]) -> Result<Vec<AclBinding>> {
    let mut acls = match filters {
        [filter] => admin.describe_acls(filter).await?,
        _ => admin.describe_acls(&AclFilter::default()).await?,
    };
    acls.retain(|acl| filters.iter().any(|filter| filter.matches(acl)));
    Ok(acls)
}

fn table(acls: &[AclBinding]) -> Table {
    let mut table =
        Table::new(&["resource_type", "resource", "pattern", "principal", "host", "operation", "permission"]);
    for acl in acls {
        table.row([
            acl.resource_type.name().into(),
            (&*acl.resource_name).into(),
            acl.pattern_type.name().into(),
            (&*acl.principal).into(),
            (&*acl.host).into(),
            acl.operation.name().into(),
            acl.permission_type.name().into(),
        ]);
    }
    table
}

/// Removes exactly the ACLs that the user was shown, even if more match by then.
async fn remove(admin: &Admin, rules: &Rules, consent: &Consent, format: Format) -> Result<()> {
    if rules.principals.is_empty() && rules.resources.all().is_empty() {
        return usage("name a principal or a resource whose ACLs to remove");
    }
    let acls = matching(admin, &rules.filters(PatternType::Literal, PermissionType::Allow)?).await?;
    ensure!(
        !acls.is_empty(),
        "no ACL matches; one that denies needs --deny, and one for a prefix --prefixed"
    );
    if consent.is_open() {
        table(&acls).write(&mut std::io::stderr(), "")?;
    }
    consent.confirm(&format!("remove {}", plural(acls.len(), "ACL")))?;
    let mut outcomes = Outcomes::new();
    for acls in acls.chunks(REQUEST_ACLS_MAX) {
        let filters: Vec<_> = acls.iter().map(acls::filter_of).collect();
        for (acl, outcome) in acls.iter().zip(admin.delete_acls(&filters).await?) {
            outcomes.add(&acl.to_string(), "removed", outcome.map(drop));
        }
    }
    outcomes.print(format)
}

async fn check(admin: &Admin, args: &Check, format: Format) -> Result<()> {
    let [(resource_type, name)] = args.resource.all()[..] else {
        return usage("name exactly one resource, such as --topic orders");
    };
    require_supported(resource_type, args.operation)?;
    let super_users = args.super_users.as_deref().map(parse_super_users).transpose();
    let question = Question {
        principal: args.principal.clone(),
        groups: args
            .member_of
            .iter()
            .map(|it| it.strip_prefix(GROUP_PREFIX).unwrap_or(it).to_owned())
            .collect(),
        host: args.host,
        operation: args.operation,
        resource_type,
        resource_name: name.to_owned(),
        super_users: super_users.map_err(|reason| Usage(format!("--super-users: {reason}")))?,
        allows_everyone: args.allow_everyone_if_no_acl_found,
    };
    let verdict = acls::check(admin, &question).await?;
    let decision =
        verdict.is_allowed.map_or("unknown", |is_allowed| if is_allowed { "allowed" } else { "denied" });
    match format {
        Format::Json => print_json(&json!({
            "decision": decision,
            "reason": verdict.reason,
            "acl": table(verdict.acl.as_slice()).to_json().get(0),
            "caveats": verdict.caveats,
        }))
        // The exit code must state the decision even if the reader has closed the pipe.
        .or_else(|error| if crate::exit::is_broken_pipe(&error) { Ok(()) } else { Err(error) })?,
        Format::Table => {
            println!("{decision}: {}", verdict.reason);
            verdict.caveats.iter().for_each(|caveat| println!("note: {caveat}"));
        }
    }
    if verdict.is_allowed == Some(true) { Ok(()) } else { Err(Reported(1).into()) }
}
