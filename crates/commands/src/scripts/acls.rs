//! `kafka-acls`: adds, removes and lists ACLs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, BufRead};

use ottla_admin::acls::{Role, filter_of};
use ottla_auth::acl::{CLUSTER_NAME, WILDCARD};
use ottla_client::admin::{AclBinding, AclFilter, Operation, PatternType, PermissionType, ResourceType};
use ottla_client::blocking::block_on;
use ottla_client::{Admin, Error};

use super::options::{Exit, Options, Outcome};
use super::{java, session};

pub const OPTIONS: &str = "
    --bootstrap-controller <host:port>  Bootstrap controllers, instead of brokers
    --add                               Add ACLs
    --remove                            Remove ACLs
    --list                              Print the ACLs of the resources, or all
    --topic <name>                      A topic, or * for all; may be repeated, like the other resources
    --cluster                           The cluster
    --group <id>                        A group, or * for all
    --transactional-id <id>             A transactional id, or * for all
    --delegation-token <id>             A delegation token, or * for all
    --user-principal <principal>        A user, as the owner of delegation tokens
    --resource-pattern-type <type>      literal (default) or prefixed; to list or remove, also any or match
    --operation <name>                  An operation such as Read or DescribeConfigs (default: All); may be repeated
    --allow-principal <principal>       A principal to allow, such as User:alice; may be repeated
    --deny-principal <principal>        A principal to deny; may be repeated
    --allow-host <address>              A host from which to allow the principals (default: *)
    --deny-host <address>               A host from which to deny the principals (default: *)
    --principal [principal]             List only the ACLs of this principal; may be repeated
    --producer                          The operations of a producer on the topics and transactional ids
    --consumer                          The operations of a consumer on the topics and groups
    --idempotent                        With --producer, also IdempotentWrite on the cluster
    --force                             Remove without asking
";

/// A resource pattern, or a filter for such patterns.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Pattern(ResourceType, String, PatternType);

impl Pattern {
    fn cluster() -> Self {
        Self(ResourceType::Cluster, CLUSTER_NAME.into(), PatternType::Literal)
    }

    fn filter(&self) -> AclFilter {
        let resource_name = Some(self.1.as_str().into());
        AclFilter { resource_type: self.0, resource_name, pattern_type: self.2, ..AclFilter::default() }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ResourcePattern(resourceType={}, name={}, patternType={})", self.0, self.1, self.2)
    }
}

type AclsByPattern = BTreeMap<Pattern, BTreeSet<AclBinding>>;

pub fn run(options: &Options) -> Outcome {
    check(options)?;
    let admin = session::open(options).map_err(|exit| failed(&exit.message()))?;
    match () {
        () if options.has("add") => add(&admin, options),
        () if options.has("remove") => remove(&admin, options),
        () => list(&admin, options),
    }
}

/// Prints an error on stdout, as Apache Kafka's tool does.
fn failed(message: &str) -> Exit {
    ottla_login::restart_if_kerberos_requires(message);
    println!("Error while executing ACL command: {message}");
    Exit::Status(1)
}

fn rejected(error: Error) -> Exit {
    failed(&java::exception(&error))
}

fn usage<T>(message: &str) -> Outcome<T> {
    Err(Exit::Usage(message.into()))
}

fn check(options: &Options) -> Outcome {
    let has = |name: &str| options.has(name);
    match (has("bootstrap-server"), has("bootstrap-controller")) {
        (true, true) => {
            return usage("Only one of --bootstrap-server or --bootstrap-controller must be specified");
        }
        (false, false) => {
            return usage("One of --bootstrap-server or --bootstrap-controller must be specified");
        }
        _ => {}
    }
    if ["add", "remove", "list"].into_iter().filter(|action| has(action)).count() != 1 {
        return usage("Command must include exactly one action: --list, --add, --remove. ");
    }
    options.exclude(
        "list",
        &["producer", "consumer", "allow-host", "allow-principal", "deny-host", "deny-principal"],
    )?;
    for role in ["producer", "consumer"] {
        options.exclude(role, &["operation", "deny-principal", "deny-host"])?;
    }
    let is_for_producers = has("cluster") || has("transactional-id");
    match () {
        () if has("principal") && !has("list") => {
            usage("The --principal option is only available if --list is set")
        }
        () if has("producer") && !has("topic") => usage("With --producer you must specify a --topic"),
        () if has("idempotent") && !has("producer") => {
            usage("The --idempotent option is only available if --producer is set")
        }
        () if has("consumer") && (!has("topic") || !has("group") || is_for_producers && !has("producer")) => {
            usage(
                "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option \
             should be specified.",
            )
        }
        () => Ok(()),
    }
}

fn add(admin: &Admin, options: &Options) -> Outcome {
    let pattern_type = pattern_type(options)?;
    if !matches!(pattern_type, PatternType::Literal | PatternType::Prefixed) {
        return usage(&format!(
            "A '--resource-pattern-type' value of '{pattern_type}' is not valid when adding acls."
        ));
    }
    let requested = requested(options)?;
    if requested.values().any(BTreeSet::is_empty) {
        return usage(
            "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.",
        );
    }
    for (pattern, acls) in requested {
        let existing = block_on(admin.describe_acls(&pattern.filter())).map_err(rejected)?;
        let (old, new): (Vec<_>, Vec<_>) = acls.into_iter().partition(|acl| existing.contains(acl));
        for acl in &old {
            println!("Acl (pattern={pattern}, entry={}) already exists.", entry(acl));
        }
        if !new.is_empty() {
            println!("Adding ACLs for resource `{pattern}`: \n {}\n", entries(&new));
            let results = block_on(admin.create_acls(&new)).map_err(rejected)?;
            results.into_iter().try_for_each(|result| result.map_err(rejected))?;
        }
    }
    Ok(())
}

fn remove(admin: &Admin, options: &Options) -> Outcome {
    for (pattern, acls) in requested(options)? {
        let (question, filters) = match acls.is_empty() {
            true => ("delete all ACLs for".to_owned(), vec![pattern.filter()]),
            false => {
                (format!("remove ACLs: \n {}\n from", entries(&acls)), acls.iter().map(filter_of).collect())
            }
        };
        if options.has("force") || confirm(&format!("{question} resource filter `{pattern}`"))? {
            let results = block_on(admin.delete_acls(&filters)).map_err(rejected)?;
            results.into_iter().try_for_each(|result| result.map(drop).map_err(rejected))?;
        }
    }
    Ok(())
}

fn confirm(what: &str) -> Outcome<bool> {
    println!("Are you sure you want to {what}? (y/n)");
    match io::stdin().lock().lines().next() {
        Some(Ok(answer)) => Ok(answer.eq_ignore_ascii_case("y")),
        _ => Err(failed("stdin has no answer; pass --force to confirm")),
    }
}

fn list(admin: &Admin, options: &Options) -> Outcome {
    let mut filters: Vec<_> = patterns(options)?.iter().map(Pattern::filter).collect();
    if filters.is_empty() {
        filters.push(AclFilter::default());
    }
    let principals = principals(options, "principal")?;
    let mut found = AclsByPattern::new();
    for filter in &filters {
        for acl in block_on(admin.describe_acls(filter)).map_err(rejected)? {
            let pattern = Pattern(acl.resource_type, acl.resource_name.to_string(), acl.pattern_type);
            found.entry(pattern).or_default().insert(acl);
        }
    }
    let print = |principal: Option<&str>| {
        for (pattern, acls) in &found {
            let text =
                entries(acls.iter().filter(|acl| principal.is_none_or(|name| name == &*acl.principal)));
            if !text.is_empty() {
                println!("Current ACLs for resource `{pattern}`:\n{text}\n");
            }
        }
    };
    if principals.is_empty() {
        print(None);
    }
    for principal in principals {
        println!("ACLs for principal `{principal}`");
        print(Some(principal));
    }
    Ok(())
}

fn entry(acl: &AclBinding) -> String {
    let AclBinding { principal, host, operation, permission_type, .. } = acl;
    format!("(principal={principal}, host={host}, operation={operation}, permissionType={permission_type})")
}

fn entries<'a>(acls: impl IntoIterator<Item = &'a AclBinding>) -> String {
    acls.into_iter().map(|acl| format!("\t{}", entry(acl))).collect::<Vec<_>>().join("\n")
}

fn pattern_type(options: &Options) -> Outcome<PatternType> {
    let name = options.value("resource-pattern-type")?.unwrap_or("literal");
    PatternType::from_name(name)
        .ok_or_else(|| failed(&format!("Cannot parse argument '{name}' of option resource-pattern-type")))
}

fn patterns(options: &Options) -> Outcome<BTreeSet<Pattern>> {
    let pattern_type = pattern_type(options)?;
    let mut patterns = BTreeSet::new();
    for (option, name) in options.all() {
        let name = name.unwrap_or_default();
        let (resource_type, name) = match option {
            "topic" => (ResourceType::Topic, name.trim()),
            "group" => (ResourceType::Group, name.trim()),
            "transactional-id" => (ResourceType::TransactionalId, name),
            "delegation-token" => (ResourceType::DelegationToken, name.trim()),
            "user-principal" => (ResourceType::User, name.trim()),
            "cluster" if pattern_type == PatternType::Literal => (ResourceType::Cluster, CLUSTER_NAME),
            _ => continue,
        };
        patterns.insert(Pattern(resource_type, name.to_owned(), pattern_type));
    }
    Ok(patterns)
}

fn principals<'a>(options: &'a Options, option: &str) -> Outcome<BTreeSet<&'a str>> {
    options.values(option).map(|text| java::principal(text).map_err(|message| failed(&message))).collect()
}

/// Returns the operations that the options select for each resource.
fn operations(options: &Options) -> Outcome<BTreeMap<Pattern, Vec<Operation>>> {
    let patterns = patterns(options)?;
    if patterns.is_empty() {
        return usage(
            "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or \
             --delegation-token <Delegation Token ID>",
        );
    }
    let roles = [("producer", Role::Producer), ("consumer", Role::Consumer)];
    let roles: Vec<_> = roles.into_iter().filter(|(name, _)| options.has(name)).collect();
    let named = options.values("operation").map(|name| Operation::from_name(name.trim()));
    let mut named: Vec<_> = named.map(|operation| operation.unwrap_or(Operation::Unknown)).collect();
    if named.is_empty() && roles.is_empty() {
        named.push(Operation::All);
    }
    let mut operations = BTreeMap::<_, Vec<_>>::new();
    for pattern in patterns {
        for operation in roles.iter().flat_map(|(_, role)| role.operations(pattern.0)).chain(&named) {
            operations.entry(pattern.clone()).or_default().push(*operation);
        }
    }
    if options.has("idempotent") {
        operations.insert(Pattern::cluster(), vec![Operation::IdempotentWrite]);
    }
    Ok(operations)
}

/// Returns the ACLs that the options describe. A resource has none if the options name no principal.
fn requested(options: &Options) -> Outcome<AclsByPattern> {
    let mut subjects = Vec::new();
    for (side, permission_type) in [("allow", PermissionType::Allow), ("deny", PermissionType::Deny)] {
        let mut hosts: Vec<_> = options.values(&format!("{side}-host")).map(str::trim).collect();
        if hosts.is_empty() {
            hosts.push(WILDCARD);
        }
        for principal in principals(options, &format!("{side}-principal"))? {
            subjects.extend(hosts.iter().map(|host| (principal, *host, permission_type)));
        }
    }
    let mut requested = AclsByPattern::new();
    for (pattern, operations) in operations(options)? {
        let Pattern(resource_type, name, pattern_type) = pattern.clone();
        let supported = [resource_type.operations(), &[Operation::All]].concat();
        let acls = requested.entry(pattern).or_default();
        for (principal, host, permission_type) in subjects.iter().copied() {
            if !operations.iter().all(|operation| supported.contains(operation)) {
                let names: Vec<_> = supported.iter().map(|operation| operation.name()).collect();
                return usage(&format!(
                    "ResourceType {resource_type} only supports operations [{}]",
                    names.join(", ")
                ));
            }
            acls.extend(operations.iter().map(|operation| AclBinding {
                resource_type,
                resource_name: name.as_str().into(),
                pattern_type,
                principal: principal.into(),
                host: host.into(),
                operation: *operation,
                permission_type,
            }));
        }
    }
    Ok(requested)
}
