//! Delegation tokens, by id.

use std::sync::Arc;

use imbl::OrdMap;
use ottla_model::Millis;
use ottla_protocol::records::metadata::{DelegationTokenRecord, MetadataRecord};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct DelegationTokensImage {
    tokens: OrdMap<Arc<str>, Arc<DelegationToken>>,
}

/// A token without its secret, which is derived from its id. Principals are `Type:name`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelegationToken {
    pub owner: Arc<str>,
    pub requester: Arc<str>,
    pub renewers: Vec<Arc<str>>,
    pub issued: Millis,
    /// Up to when it can be renewed at all.
    pub max: Millis,
    pub expires: Millis,
}

impl DelegationToken {
    /// Returns the record that stores this token under `id`.
    pub fn record(&self, id: &str) -> DelegationTokenRecord {
        DelegationTokenRecord {
            owner: self.owner.as_ref().into(),
            requester: self.requester.as_ref().into(),
            renewers: self.renewers.iter().map(|renewer| renewer.as_ref().into()).collect(),
            issue_timestamp: self.issued.0,
            max_timestamp: self.max.0,
            expiration_timestamp: self.expires.0,
            token_id: id.into(),
        }
    }
}

impl DelegationTokensImage {
    pub fn get(&self, id: &str) -> Option<&Arc<DelegationToken>> {
        self.tokens.get(id)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &DelegationToken)> {
        self.tokens.iter().map(|(id, token)| (&**id, &**token))
    }

    pub(crate) fn set(&mut self, record: &DelegationTokenRecord) {
        let token = DelegationToken {
            owner: Arc::from(&*record.owner),
            requester: Arc::from(&*record.requester),
            renewers: record.renewers.iter().map(|renewer| Arc::from(&**renewer)).collect(),
            issued: Millis(record.issue_timestamp),
            max: Millis(record.max_timestamp),
            expires: Millis(record.expiration_timestamp),
        };
        self.tokens.insert(Arc::from(&*record.token_id), Arc::new(token));
    }

    /// Apache Kafka's controllers may remove a token twice.
    pub(crate) fn remove(&mut self, id: &str) {
        self.tokens.remove(id);
    }

    pub(super) fn write(&self, records: &mut Vec<MetadataRecord>) {
        records.extend(self.iter().map(|(id, token)| MetadataRecord::from(token.record(id))));
    }
}
