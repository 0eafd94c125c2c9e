//! The authorization matrix: every advertised API is sent by principals with different ACLs, and Ottla must respond as
//! Apache Kafka does.
//!
//! It runs on a broker and a separate controller, so that forwarded requests travel in an Envelope. Each principal is a
//! PLAIN user whose ACLs are created once. The [rights](super::samples::rights) of each API determine its principals.
//! The APIs for ACLs, users and tokens also get their mutations here, from the super user through the broker.
//!
//! Each sample goes to each listener, in the lowest and the highest version and in those where Kafka's checks change.
//! One that names a topic also runs with a missing topic. The mutations use the highest version. Responses and effects
//! must equal those in `testdata/recorded/authorization`. The test also fails if the listed rights do not suffice, or
//! if one of them makes no difference.
//!
//! The quorum's APIs are sent with a wrong cluster id, so the test shows only whether they are authorized. All clients
//! and nodes have the same address, and `allow.everyone.if.no.acl.found` is false.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use ottla_e2e::node::Implementation;
use ottla_protocol::{ApiKey, Listener};
use serde_json::{Value, json};

use super::outcome::{self, Outcomes};
use super::samples::{self, Cases, Principal, Sample};
use super::session::{ANONYMOUS, Session};
use super::{Series, Suite, allowed, fixtures};

/// The error codes of a denied request.
const DENIED: [i64; 5] = [29, 30, 31, 53, 65];

/// The names of resource types and operations, in the order of their ids from 2 on.
const RESOURCE_TYPES: &str = "Topic Group Cluster TransactionalId DelegationToken User";
const OPERATIONS: &str = "All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs \
                          IdempotentWrite CreateTokens DescribeTokens";

pub fn compare_all() -> Result<()> {
    let mut matrix = samples::rights::samples();
    let users = assign_users(&mut matrix);
    let mutated = samples::security::samples(samples::security::Cluster::Secured);
    let suite = Suite {
        name: "authorization",
        exempt: &[],
        allowed: allowed::WITH_AUTHORIZER,
        start: &|implementation| start(implementation, &users),
        check: check_rights,
    };
    suite.compare(|key, listeners| {
        let mut plan = super::plan(key, listeners, &matrix)?;
        let mutations = super::series_of(key, &[Listener::Broker], &mutated)?;
        plan.extend(mutations.into_iter().filter(|series| series.version == key.stable_versions().max));
        Ok(plan)
    })
}

/// Gives all unnamed principals with the same ACLs one user. Returns the ACLs of every user.
fn assign_users(matrix: &mut [Sample]) -> BTreeMap<String, Vec<String>> {
    let (mut by_acls, mut users) = (BTreeMap::new(), BTreeMap::new());
    for sample in matrix {
        let Cases::Principals(_, principals) = &mut sample.cases else { continue };
        for Principal { user, acls, .. } in principals {
            let next = format!("user{:03}", by_acls.len());
            let user = user.get_or_insert_with(|| by_acls.entry(acls.clone()).or_insert(next).clone());
            users.insert(user.clone(), acls.clone());
        }
    }
    users
}

fn start(implementation: Implementation, users: &BTreeMap<String, Vec<String>>) -> Result<Session> {
    let names = users.keys().filter(|user| *user != ANONYMOUS).cloned().collect();
    let mut session = fixtures::share(Session::start_secured(implementation, names, "")?)?;
    let acls = users.iter().flat_map(|(user, acls)| acls.iter().map(move |acl| creation(user, acl)));
    session.call(ApiKey::CreateAcls, json!({"Creations": acls.collect::<Result<Value>>()?}))?;
    session.await_listeners()?;
    Ok(session)
}

/// Returns the entry of CreateAcls for an ACL in the notation of the [rights](super::samples::rights).
fn creation(user: &str, acl: &str) -> Result<Value> {
    let (permission, rest) = acl.strip_prefix('!').map_or((3, acl), |rest| (2, rest));
    let (rest, host) = rest.split_once('@').unwrap_or((rest, "*"));
    let mut parts = rest.splitn(3, ':');
    let mut id = |names: &str| {
        let name = parts.next();
        let position = names.split(' ').position(|known| Some(known) == name);
        position.map(|position| position + 2).with_context(|| format!("{acl} has none of: {names}"))
    };
    let (operation, resource_type) = (id(OPERATIONS)?, id(RESOURCE_TYPES)?);
    let (pattern, name) = match parts.next().unwrap_or("kafka-cluster") {
        variable if variable.starts_with('{') => (4, Session::prefix_of(variable)),
        name => (3, name.to_owned()),
    };
    Ok(json!({
        "ResourceType": resource_type, "ResourceName": name, "ResourcePatternType": pattern,
        "Principal": format!("User:{user}"), "Host": host, "Operation": operation, "PermissionType": permission,
    }))
}

/// Checks the table of rights itself: those of a sample suffice, and each is needed in at least one series.
fn check_rights(plan: &[Series<'_>], outcomes: &Outcomes) -> Result<()> {
    let mut has_effect: BTreeMap<(&str, &str), bool> = BTreeMap::new();
    for series in plan {
        let of = |case: &str| outcomes.get(&(series.name.clone(), case.to_owned()));
        let Some(exact) = of("exact") else { continue };
        let errors = outcome::errors(exact);
        ensure!(
            !DENIED.iter().any(|code| errors.contains(code)),
            "{}: the rights do not suffice",
            series.name
        );
        for (case, _) in &series.cases {
            if case == "none" || case == "denied" || case.starts_with("without-") {
                *has_effect.entry((&series.sample.name, case)).or_default() |= of(case) != Some(exact);
            }
        }
    }
    has_effect.retain(|_, has_effect| !*has_effect);
    ensure!(
        has_effect.is_empty(),
        "these cases have the outcome of the exact rights: {:?}",
        has_effect.keys()
    );
    Ok(())
}
