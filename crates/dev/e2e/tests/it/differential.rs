//! The differential test: Ottla and Apache Kafka receive the same requests, and must respond in the same way.
//!
//! Every advertised API has a valid [sample](samples). It is sent to each listener that advertises the API, in the
//! lowest and the highest version: unchanged, and with each of the [`mutations`] that its schema yields. Other samples
//! list their cases, to compare a request in each state of a transaction or on each type of group. Every case gets its
//! own [fixtures]. The [outcomes](outcome) must match, except in the [`allowed`] cases.
//!
//! The [`authorization`] matrix compares the same samples on a secured cluster, where their senders differ.
//!
//! The full tier runs Apache Kafka and records its outcomes, and the standard tier compares Ottla with that recording.
//! `E2E_APIS=Fetch,Metadata` restricts a run to these APIs. `target/e2e/differential` receives the report, and the
//! complete responses of each broker.
//!
//! The test compares the response and, for most requests that change something, the state afterwards. Each request of a
//! transactional producer is sent in nine states of its transaction, with an old, the current and a future epoch, in
//! both protocols. Every group API is sent to a live and an empty group of each type, and the share APIs to an open
//! share session.
//!
//! # Not compared
//!
//! - The quorum's own APIs (52-55, 59, 80-82, and `Fetch` on a controller), `Envelope` and `ControllerRegistration`.
//!   The mixed-cluster tests cover their valid use.
//! - The assignments of the `uniform`, `simple` and `sticky` assignors to several members, which may choose other
//!   members than Apache Kafka's.
//! - Session, rebalance and lock timeouts of the newer group types, and dead letters. They depend on timing, and the
//!   crate tests cover them.
//! - A successful `SaslHandshake` or `SaslAuthenticate`, because there is no SASL listener. Their errors are compared.
//! - Requests that arrive while a transaction's markers are in flight, transaction timeouts, expired transactional ids
//!   and exhausted epochs. They depend on timing or take 32,767 transactions, and the crate tests cover them.
//! - The requests of transaction protocol 2 at `transaction.version` 0. Clients do not send them, and Kafka's
//!   transaction never ends after one.
//! - `NOT_COORDINATOR` and `COORDINATOR_LOAD_IN_PROGRESS`, because the test's one node has loaded every coordinator.
//! - A successful `BrokerRegistration` v0, or `DescribeCluster` v0 on a controller, which are impossible in a 4.4
//!   cluster. Their errors are compared.
//! - The metrics in `PushTelemetry`, because neither broker has a receiver for them. The crate tests cover them.
//! - `Produce` v0-2, which both brokers advertise and neither serves.
//! - `acks.durability`, the descriptions of configs and the list of loggers, which are Ottla's own.
//! - Automatic topic creation, moves between log directories, and quotas of IP addresses. They finish in the
//!   background, or query DNS.

mod allowed;
mod api_versions;
mod audit;
mod authorization;
mod codec;
mod fixtures;
mod mutations;
mod outcome;
mod report;
mod samples;
mod session;
mod unowned;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::node::Implementation;
use ottla_e2e::security::ADMIN;
use ottla_e2e::{artifacts, recording};
use ottla_protocol::{ApiKey, Listener};
use serde_json::{Value, json};

use self::allowed::Allowed;
use self::outcome::Outcomes;
use self::report::Report;
use self::samples::{Cases, Sample};
use self::session::Session;
use crate::Named;

pub const TESTS: &[Named] = &[
    ("api_versions_equal_those_of_apache_kafka", api_versions::compare),
    ("mutated_requests_get_the_responses_of_apache_kafka", compare_all),
    ("authorization_matrix_equals_that_of_apache_kafka", authorization::compare_all),
    (
        "security_changes_are_logged_and_expired_tokens_are_swept",
        audit::changes_are_logged_and_expired_tokens_are_swept,
    ),
    ("unowned_partitions_across_a_restart", unowned::compare),
    ("mutations_cover_every_field", mutations::cover_every_field),
    ("only_repeated_entries_and_fields_beside_errors_are_tolerated", outcome::tolerances_are_narrow),
];

/// The APIs that need no sample: the quorum's own, Envelope and ControllerRegistration. Fetch is one of the quorum's
/// APIs on a controller listener.
const EXEMPT: &[ApiKey] = &[
    ApiKey::Vote,
    ApiKey::BeginQuorumEpoch,
    ApiKey::EndQuorumEpoch,
    ApiKey::DescribeQuorum,
    ApiKey::FetchSnapshot,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
    ApiKey::UpdateRaftVoter,
    ApiKey::Envelope,
    ApiKey::ControllerRegistration,
];

/// The APIs that Apache Kafka's controllers advertise without serving them. Mutations would show nothing there.
const UNSERVED_BY_CONTROLLERS: [ApiKey; 2] =
    [ApiKey::DescribeUserScramCredentials, ApiKey::DescribeDelegationToken];

/// The names of the cases that send a sample unchanged, before and after its mutations. The second shows that the
/// mutations have left nothing behind that changes the outcome.
const VALID: [&str; 2] = ["valid", "valid-again"];

/// How long a broker may take to respond to a case before its outcome is `silence`.
const SILENCE: Duration = Duration::from_secs(8);

/// The APIs that the broker under test advertises, and on which listeners.
type Advertised = BTreeMap<ApiKey, Vec<Listener>>;

/// The cases of one sample on one listener in one version.
struct Series<'a> {
    /// For example `Fetch/consumer v4 broker`.
    name: String,
    sample: &'a Sample,
    listener: Listener,
    version: i16,
    /// The name and the request of each case.
    cases: Vec<(String, Value)>,
}

/// A comparison of all advertised APIs on one kind of cluster.
struct Suite<'a> {
    /// The directory of its recordings, and of its output in `target/e2e`.
    name: &'static str,
    exempt: &'static [ApiKey],
    allowed: &'static [Allowed],
    start: &'a dyn Fn(Implementation) -> Result<Session>,
    /// Checks the outcomes of one API on the broker under test, beyond their comparison.
    check: fn(&[Series<'_>], &Outcomes) -> Result<()>,
}

fn compare_all() -> Result<()> {
    let samples = samples::all();
    let suite = Suite {
        name: "differential",
        exempt: EXEMPT,
        allowed: allowed::ALLOWED,
        start: &|implementation| fixtures::share(Session::start(implementation)?),
        check: |_, _| Ok(()),
    };
    suite.compare(|key, listeners| {
        plan(key, if key == ApiKey::Fetch { &[Listener::Broker] } else { listeners }, &samples)
    })
}

impl Suite<'_> {
    /// Compares the cases that `plan` returns for an API and the listeners that advertise it.
    fn compare<'s>(&self, plan: impl Fn(ApiKey, &[Listener]) -> Result<Vec<Series<'s>>>) -> Result<()> {
        let mut ottla = (self.start)(Implementation::under_test())?;
        let advertised = ottla.advertised()?;
        let output = artifacts::target_dir().join("e2e").join(self.name);
        fs::create_dir_all(&output).with_context(|| format!("create {}", output.display()))?;
        let mut kafka = None;
        let mut report = Report::default();
        for key in self.selected(&advertised)? {
            let compared = plan(key, &advertised[&key]).and_then(|plan| {
                let ours = run(&mut ottla, &plan, &output, |_| false)?;
                let theirs = recording::apache_output(&format!("{}/{key:?}", self.name), || {
                    let kafka = match &mut kafka {
                        Some(kafka) => kafka,
                        None => kafka.insert((self.start)(Implementation::Apache)?),
                    };
                    let is_withheld = |case: &str| allowed::breaks_kafka(key, case);
                    Ok(outcome::to_text(&run(kafka, &plan, &output, is_withheld)?))
                })?;
                let successes =
                    report.compare(key, self.allowed, &plan, &outcome::from_text(&theirs)?, &ours)?;
                let recorded = report::compare_successes(&format!("{}-{key:?}", self.name), &successes);
                Ok(recorded.and((self.check)(&plan, &ours)))
            });
            // A failed case may have left Kafka in a state that would fail the next API too.
            if let Err(error) = compared.inspect_err(|_| kafka = None).and_then(|checked| checked) {
                report.failures.push(format!("{key:?}: {error:#}"));
            }
        }
        report.finish(&output.join("report.txt"))
    }

    /// Returns the APIs to compare: those in `E2E_APIS`, or all that are advertised and not exempt.
    fn selected(&self, advertised: &Advertised) -> Result<Vec<ApiKey>> {
        let all = advertised.keys().copied().filter(|key| !self.exempt.contains(key));
        let Ok(names) = std::env::var("E2E_APIS") else { return Ok(all.collect()) };
        let named = |name: &str| {
            let key = all.clone().find(|key| key.name() == name);
            key.with_context(|| format!("E2E_APIS names {name}, which is exempt or not advertised"))
        };
        names.split(',').map(named).collect()
    }
}

/// Like [`series_of`], but fails unless the samples cover the API's lowest and highest version on each listener.
fn plan<'a>(key: ApiKey, listeners: &[Listener], samples: &'a [Sample]) -> Result<Vec<Series<'a>>> {
    let plan = series_of(key, listeners, samples)?;
    for &listener in listeners {
        let is_unserved = listener == Listener::Controller && UNSERVED_BY_CONTROLLERS.contains(&key);
        let covers = |it: &&Series<'_>| is_unserved || !matches!(it.sample.cases, Cases::Listed(_));
        let mut missing = extremes(key);
        missing.retain(|version| {
            !plan.iter().filter(covers).any(|it| (it.listener, it.version) == (listener, *version))
        });
        ensure!(
            missing.is_empty(),
            "no sample for versions {missing:?} on {listener:?}: add one in tests/it/differential/samples"
        );
    }
    Ok(plan)
}

fn extremes(key: ApiKey) -> BTreeSet<i16> {
    BTreeSet::from([key.stable_versions().min, key.stable_versions().max])
}

/// Returns all cases of an API.
fn series_of<'a>(key: ApiKey, listeners: &[Listener], samples: &'a [Sample]) -> Result<Vec<Series<'a>>> {
    let mut plan = Vec::new();
    for &listener in listeners {
        for sample in
            samples.iter().filter(|it| it.key == key && it.listener.is_none_or(|only| only == listener))
        {
            for version in sample.versions.clone().unwrap_or_else(|| extremes(key).into_iter().collect()) {
                let name = format!("{} v{version} {}", sample.name, format!("{listener:?}").to_lowercase());
                let schema = key.request_schema();
                let complete = |request| codec::complete(schema.body, version, request).context(name.clone());
                let mut cases = Vec::new();
                match &sample.cases {
                    Cases::Mutations(request) => {
                        let valid = complete(request)?;
                        cases.push((VALID[0].to_owned(), valid.clone()));
                        cases.extend(mutations::of(schema, version, &valid));
                        cases.push((VALID[1].to_owned(), valid));
                    }
                    Cases::Principals(request, principals) => {
                        let request = complete(request)?;
                        cases.extend(principals.iter().map(|it| (it.case.clone(), request.clone())));
                    }
                    Cases::Listed(listed) => {
                        for (case, request) in listed {
                            cases.push((case.clone(), complete(request)?));
                        }
                    }
                }
                plan.push(Series { name, sample, listener, version, cases });
            }
        }
    }
    Ok(plan)
}

/// Runs all cases of an API on one broker, and returns their outcomes as they are compared.
fn run(
    session: &mut Session,
    plan: &[Series<'_>],
    output: &Path,
    is_withheld: impl Fn(&str) -> bool,
) -> Result<Outcomes> {
    let (mut outcomes, mut transcript) = (Outcomes::new(), String::new());
    session.await_metadata()?;
    for series in plan {
        for (case, request) in &series.cases {
            let name = format!("{} {case}", series.name);
            let outcome = match is_withheld(&name) {
                true => Ok(json!({"Response": "not sent"})),
                false => run_case(session, series, case, request),
            };
            let cleaned = session.clean_up();
            let outcome = outcome.and_then(|outcome| cleaned.map(|()| outcome)).context(name.clone())?;
            transcript += &format!("{name}\t{outcome}\n");
            if VALID.contains(&case.as_str()) {
                let (response, expected) = (&outcome["Response"], series.sample.error);
                let is_expected = response.is_object() && outcome::errors(response).iter().eq(&expected);
                ensure!(is_expected, "{name}: expected the error code {expected:?}, but got {response}");
            }
            outcomes.insert((series.name.clone(), case.clone()), outcome::comparable(outcome));
        }
        if let [Some(first), Some(last)] =
            VALID.map(|case| outcomes.get(&(series.name.clone(), case.to_owned())))
        {
            ensure!(
                first == last,
                "{}: the mutations changed the valid outcome from {first} to {last}",
                series.name
            );
        }
    }
    let path = output.join(format!("{:?}-{:?}.txt", plan[0].sample.key, session.node.implementation()));
    fs::write(&path, transcript).with_context(|| format!("write {}", path.display()))?;
    Ok(outcomes)
}

/// Sets up the sample's fixtures and sends one request. Returns the response, and the effects that the sample reads.
fn run_case(session: &mut Session, series: &Series<'_>, case: &str, request: &Value) -> Result<Value> {
    let Series { sample, listener, version, .. } = *series;
    sample.fixtures.iter().try_for_each(|set_up| set_up(session)).context("set up")?;
    let mut request = request.clone();
    // A transactional id cannot be deleted, so the case that creates an unknown one must not use the common name.
    if sample.key == ApiKey::InitProducerId && request["TransactionalId"] == mutations::UNKNOWN_NAME {
        session.new_name("{new_transaction}");
        request["TransactionalId"] = json!("{new_transaction}");
    }
    if let Cases::Principals(_, principals) = &sample.cases {
        let user = principals.iter().find(|it| it.case == case).and_then(|it| it.user.clone());
        session.user = user.context("the principal has no user")?;
        session.variables.insert("{user}", json!(session.user));
        session.defer(|session| {
            session.variables.remove("{user}");
            Ok(())
        });
    }
    let response = session.exchange(listener, sample.key, version, &request, SILENCE);
    session.user = ADMIN.to_owned();
    let mut response = response?;
    if sample.key == ApiKey::CreateDelegationToken {
        fixtures::remember_token(session, &response);
    }
    fixtures::await_internal_topic(session, &response)?;
    // The transactional ids of earlier cases are still listed.
    if let (ApiKey::ListTransactions, Some(Value::Array(listed))) =
        (sample.key, response.get_mut("TransactionStates"))
    {
        let own = fixtures::TRANSACTIONS.map(|variable| &session.variables[variable]);
        listed.retain(|entry| own.contains(&&entry["TransactionalId"]));
    }
    // Ottla describes the configs that it adds.
    outcome::edit_objects(&mut response, &|fields| {
        if let Some(Value::Array(configs)) = fields.get_mut("Configs") {
            configs.retain(|config| !config["Name"].as_str().is_some_and(ottla_e2e::scenario::is_own_config));
        }
    });
    fixtures::keep_own_token(session, &mut response);
    // Kafka fails such a fetch while it still writes the acknowledgements, so a later request sees any part of them.
    let is_unsettled = sample.key == ApiKey::ShareFetch
        && response["ErrorCode"] == -1
        && session.node.implementation() == Implementation::Apache;
    let mut outcome = json!({ "Response": response });
    for (number, effect) in (1..).zip(&sample.effects).filter(|_| !is_unsettled) {
        if matches!(effect.key, ApiKey::DescribeAcls | ApiKey::DescribeDelegationToken) {
            session.await_listeners()?;
        } else if sample.key.is_served_on(Listener::Controller) {
            session.await_metadata()?;
        } else if sample.key == ApiKey::JoinGroup && session.node.implementation() == Implementation::Apache {
            // Kafka responds before it has committed the removal of an empty group. A stable fetch waits for that.
            let fetch = json!({"Groups": [{"GroupId": "{group}", "Topics": []}], "RequireStable": true});
            session.send(ApiKey::OffsetFetch, &fetch).context("wait for the coordinator")?;
        }
        fixtures::await_markers(session)?;
        let mut state = session.send(effect.key, &effect.request).context("read the effect")?;
        fixtures::keep_own_token(session, &mut state);
        let name = if number == 1 { "Effect".to_owned() } else { format!("Effect{number}") };
        outcome[name] = outcome::select(state, effect.fields);
    }
    Ok(outcome::mask(outcome, &session.variables))
}
