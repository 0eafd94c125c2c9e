//! The valid requests from which all cases are derived.
//!
//! To add an API, write one request as JSON with Kafka's field names, and list the [fixtures](super::fixtures) that it
//! needs. The request may hold the fields of all versions; omitted fields get their defaults. A string such as
//! `"{topic}"` stands for a variable that a fixture sets. Give each list two different entries, because the mutations
//! then also name an entry twice with different values.

mod cluster;
mod configs;
mod group_protocols;
mod groups;
mod partitions;
pub mod rights;
pub mod security;
mod shares;
mod telemetry;
mod transactions;

use ottla_model::ErrorCode;
use ottla_protocol::{ApiKey, Listener};
use serde_json::Value;

use super::session::Step;

#[derive(Clone)]
pub struct Sample {
    pub key: ApiKey,
    /// The API's name, followed by a label if it has several samples.
    pub name: String,
    pub fixtures: Vec<Step>,
    pub cases: Cases,
    /// The versions to send, if these are not the lowest and the highest.
    pub versions: Option<Vec<i16>>,
    /// The listener to use, if the sample is not valid on all that advertise the API.
    pub listener: Option<Listener>,
    /// The error code of the valid request, if it cannot succeed on the test's node.
    pub error: Option<i64>,
    /// The requests that follow each case, in their order.
    pub effects: Vec<Effect>,
}

/// The requests of a sample.
#[derive(Clone)]
pub enum Cases {
    /// A valid request, and its mutations.
    Mutations(Value),
    /// Named requests that are sent unchanged, and may fail.
    Listed(Vec<(String, Value)>),
    /// A request that each principal sends.
    Principals(Value, Vec<Principal>),
}

/// The sender of a case in the authorization matrix.
#[derive(Clone)]
pub struct Principal {
    pub case: String,
    /// `None` until the matrix has chosen a name.
    pub user: Option<String>,
    /// In the notation of [`rights`].
    pub acls: Vec<String>,
}

/// A request that follows each case and shows what it has changed.
#[derive(Clone)]
pub struct Effect {
    pub key: ApiKey,
    pub request: Value,
    /// The fields of the response to compare, besides error codes.
    pub fields: &'static [&'static str],
}

pub fn all() -> Vec<Sample> {
    [
        partitions::samples(),
        groups::samples(),
        group_protocols::samples(),
        shares::samples(),
        configs::samples(),
        cluster::samples(),
        transactions::samples(),
        telemetry::samples(),
        security::samples(security::Cluster::Plaintext),
    ]
    .into_iter()
    .flatten()
    .collect()
}

impl Sample {
    fn new(key: ApiKey, fixtures: &[Step], request: Value) -> Sample {
        Sample::of(key, fixtures, Cases::Mutations(request))
    }

    fn listed<N: Into<String>>(
        key: ApiKey,
        fixtures: &[Step],
        cases: impl IntoIterator<Item = (N, Value)>,
    ) -> Sample {
        Sample::of(
            key,
            fixtures,
            Cases::Listed(cases.into_iter().map(|(name, request)| (name.into(), request)).collect()),
        )
    }

    fn of(key: ApiKey, fixtures: &[Step], cases: Cases) -> Sample {
        let (name, fixtures) = (key.name().to_owned(), fixtures.to_vec());
        Sample {
            key,
            name,
            fixtures,
            cases,
            versions: None,
            listener: None,
            error: None,
            effects: Vec::new(),
        }
    }

    fn label(self, label: &str) -> Sample {
        Sample { name: format!("{}/{label}", self.name), ..self }
    }

    fn versions(self, versions: &[i16]) -> Sample {
        Sample { versions: Some(versions.to_vec()), ..self }
    }

    fn highest_version(self) -> Sample {
        let highest = self.key.stable_versions().max;
        self.versions(&[highest])
    }

    fn only_on(self, listener: Listener) -> Sample {
        Sample { listener: Some(listener), ..self }
    }

    fn fails_with(self, error: ErrorCode) -> Sample {
        Sample { error: Some(error.code().into()), ..self }
    }

    fn effect(mut self, key: ApiKey, request: Value, fields: &'static [&'static str]) -> Sample {
        self.effects.push(Effect { key, request, fields });
        self
    }
}
