//! The table of paths. Every row names its access rule, so no handler runs without passing the guard.

use std::sync::Arc;

use axum::Router;
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{RawPathParams, Request};
use axum::routing::{MethodRouter, any};

use crate::config::ConsoleConfig;
use crate::console::Console;
use crate::failure::Failure;
use crate::guard::Access::{self, Change, Public, View};
use crate::guard::{self, Handler};
use crate::pages::{
    acls, balancer, broker_changes, brokers, clients, elections, events, group, group_changes, group_pauses,
    groups, mirrors, overview, quotas, reassignments, record_deletion, schema_changes, schemas, scrub,
    spread, subject_changes, topic, topic_changes, topics, transactions, users,
};
use crate::records::{browse, produce, tail, transfer};
use crate::{assets, login};

/// Group ids, transactional ids and subjects are query parameters, because a path cannot hold `..` or an empty name.
#[rustfmt::skip]
const ROUTES: &[(&str, Access, Handler)] = &[
    ("/assets/{name}", Public, |visit| Box::pin(assets::serve(visit))),
    ("/login", Public, |visit| Box::pin(login::log_in(visit))),
    ("/logout", Public, |visit| Box::pin(login::log_out(visit))),
    ("/", View, |visit| Box::pin(overview::page(visit))),
    ("/live", View, |visit| Box::pin(overview::updates(visit))),
    ("/brokers", View, |visit| Box::pin(brokers::list(visit))),
    ("/brokers/{broker}", View, |visit| Box::pin(brokers::page(visit))),
    ("/brokers/{broker}/configure", Change, |visit| Box::pin(brokers::configure(visit))),
    ("/brokers/{broker}/can-stop", View, |visit| Box::pin(broker_changes::can_stop(visit))),
    ("/brokers/{broker}/retire", Change, |visit| Box::pin(broker_changes::retire(visit))),
    ("/brokers/{broker}/cancel-retirement", Change, |visit| Box::pin(broker_changes::cancel_retirement(visit))),
    ("/brokers/{broker}/start-maintenance", Change, |visit| Box::pin(broker_changes::start_maintenance(visit))),
    ("/brokers/{broker}/end-maintenance", Change, |visit| Box::pin(broker_changes::end_maintenance(visit))),
    ("/brokers/elect", Change, |visit| Box::pin(elections::elect(visit))),
    ("/brokers/scrub", View, |visit| Box::pin(scrub::page(visit))),
    ("/brokers/scrub/run", Change, |visit| Box::pin(scrub::run(visit))),
    ("/balancer", View, |visit| Box::pin(balancer::status(visit))),
    ("/balancer/plan", View, |visit| Box::pin(balancer::plan(visit))),
    ("/mirrors", View, |visit| Box::pin(mirrors::list(visit))),
    ("/mirror", View, |visit| Box::pin(mirrors::page(visit))),
    ("/topics", View, |visit| Box::pin(topics::list(visit))),
    ("/new-topic", Change, |visit| Box::pin(topic_changes::create(visit))),
    ("/topics/{topic}", View, |visit| Box::pin(browse::list(visit))),
    ("/topics/{topic}/record", View, |visit| Box::pin(browse::record(visit))),
    ("/topics/{topic}/tail", View, |visit| Box::pin(tail::stream(visit))),
    ("/topics/{topic}/export", View, |visit| Box::pin(transfer::export(visit))),
    ("/topics/{topic}/copy", Change, |visit| Box::pin(transfer::copy(visit))),
    ("/topics/{topic}/produce", Change, |visit| Box::pin(produce::form(visit))),
    ("/topics/{topic}/partitions", View, |visit| Box::pin(topic::partitions(visit))),
    ("/topics/{topic}/groups", View, |visit| Box::pin(topic::groups(visit))),
    ("/topics/{topic}/configs", View, |visit| Box::pin(topic::configs(visit))),
    ("/topics/{topic}/configure", Change, |visit| Box::pin(topic_changes::configure(visit))),
    ("/topics/{topic}/grow", Change, |visit| Box::pin(topic_changes::grow(visit))),
    ("/topics/{topic}/replication", Change, |visit| Box::pin(spread::replication_factor(visit))),
    ("/topics/{topic}/delete-records", Change, |visit| Box::pin(record_deletion::delete(visit))),
    ("/topics/{topic}/delete", Change, |visit| Box::pin(topic_changes::delete(visit))),
    ("/schemas", View, |visit| Box::pin(schemas::list(visit))),
    ("/schema", View, |visit| Box::pin(schemas::version(visit))),
    ("/schema/changes", View, |visit| Box::pin(schemas::changes(visit))),
    ("/schema/id", View, |visit| Box::pin(schemas::by_id(visit))),
    ("/schema/register", Change, |visit| Box::pin(schema_changes::register(visit))),
    ("/schema/compatibility", Change, |visit| Box::pin(subject_changes::compatibility(visit))),
    ("/schema/delete", Change, |visit| Box::pin(subject_changes::delete(visit))),
    ("/groups", View, |visit| Box::pin(groups::list(visit))),
    ("/group", View, |visit| Box::pin(group::offsets(visit))),
    ("/group/members", View, |visit| Box::pin(group::members(visit))),
    ("/group/configs", View, |visit| Box::pin(group::configs(visit))),
    ("/group/configure", Change, |visit| Box::pin(group::configure(visit))),
    ("/group/pause", Change, |visit| Box::pin(group_pauses::pause(visit))),
    ("/group/resume", Change, |visit| Box::pin(group_pauses::resume(visit))),
    ("/group/reset", Change, |visit| Box::pin(group_changes::reset(visit))),
    ("/group/delete", Change, |visit| Box::pin(group_changes::delete(visit))),
    ("/group/delete-offsets", Change, |visit| Box::pin(group_changes::delete_offsets(visit))),
    ("/transactions", View, |visit| Box::pin(transactions::list(visit))),
    ("/transaction", View, |visit| Box::pin(transactions::page(visit))),
    ("/transaction/abort", Change, |visit| Box::pin(transactions::abort(visit))),
    ("/clients", View, |visit| Box::pin(clients::list(visit))),
    ("/clients/internal", View, |visit| Box::pin(clients::list(visit))),
    ("/clients/connections", View, |visit| Box::pin(clients::connections(visit))),
    ("/events", View, |visit| Box::pin(events::list(visit))),
    ("/acls", View, |visit| Box::pin(acls::list(visit))),
    ("/acls/add", Change, |visit| Box::pin(acls::add(visit))),
    ("/acls/delete", Change, |visit| Box::pin(acls::delete(visit))),
    ("/users", View, |visit| Box::pin(users::list(visit))),
    ("/users/set", Change, |visit| Box::pin(users::set(visit))),
    ("/users/delete", Change, |visit| Box::pin(users::delete(visit))),
    ("/quotas", View, |visit| Box::pin(quotas::list(visit))),
    ("/quotas/set", Change, |visit| Box::pin(quotas::set(visit))),
    ("/quotas/delete", Change, |visit| Box::pin(quotas::delete(visit))),
    ("/reassignments", View, |visit| Box::pin(reassignments::list(visit))),
    ("/reassignments/start", Change, |visit| Box::pin(reassignments::start(visit))),
    ("/reassignments/spread", Change, |visit| Box::pin(spread::topics(visit))),
    ("/reassignments/unthrottle", Change, |visit| Box::pin(spread::unthrottle(visit))),
    ("/reassignments/cancel", Change, |visit| Box::pin(reassignments::cancel(visit))),
];

/// Returns the routes of a console, to be served at `/`.
pub fn router(config: ConsoleConfig) -> Router {
    let console = Arc::new(Console::new(config));
    let unknown: Handler =
        |_| Box::pin(async { Err(Failure::not_found("There is no page at this address.")) });
    let router = Router::new().fallback_service(guarded(console.clone(), Public, unknown));
    ROUTES.iter().fold(router, |router, (path, access, handler)| {
        router.route(path, guarded(console.clone(), *access, *handler))
    })
}

fn guarded(console: Arc<Console>, access: Access, handler: Handler) -> MethodRouter {
    any(move |captures: Result<RawPathParams, RawPathParamsRejection>, request: Request| {
        let captures = captures.iter().flatten().map(|(name, value)| (name.to_owned(), value.to_owned()));
        guard::serve(console.clone(), access, handler, captures.collect(), request)
    })
}
