//! SCRAM users, quotas, ACLs and delegation tokens.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_auth::ScramMechanism;
use ottla_auth::acl::{Operation, PatternType, PermissionType, ResourceType};
use ottla_protocol::Str;
use ottla_protocol::records::metadata::{
    AccessControlEntryRecord, ClientQuotaRecord, DelegationTokenRecord, EntityData, UserScramCredentialRecord,
};
use serde::Deserialize;

use super::Translator;
use super::configs::DEFAULT_ENTITY;

const CLIENT_QUOTAS: &[&str] =
    &["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"];
const ADDRESS_QUOTAS: &[&str] = &["connection_creation_rate"];

#[derive(Deserialize)]
struct Acls {
    acls: Vec<Acl>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Acl {
    principal: String,
    permission_type: String,
    operation: String,
    host: String,
}

/// A delegation token. Its principals are percent-encoded.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Token {
    token_id: String,
    owner: String,
    /// Absent before Kafka 3.3.
    token_requester: Option<String>,
    renewers: Vec<String>,
    issue_timestamp: i64,
    max_timestamp: i64,
    expiry_timestamp: i64,
}

impl Translator<'_> {
    pub(super) fn users_and_quotas(&mut self) {
        for (user, path) in self.children("/config/users") {
            self.entity(path, &[("user", user)]);
            for (client, path) in self.children(&format!("{path}/clients")) {
                self.entity(path, &[("user", user), ("client-id", client)]);
            }
        }
        for (parent, kind) in [("/config/clients", "client-id"), ("/config/ips", "ip")] {
            for (name, path) in self.children(parent) {
                self.entity(path, &[(kind, name)]);
            }
        }
    }

    /// Translates the quotas and credentials of the entity with these types and encoded names.
    fn entity(&mut self, path: &str, parts: &[(&str, &str)]) {
        let part = |&(kind, name): &(&str, &str)| {
            let entity_name =
                if name == DEFAULT_ENTITY { None } else { Some(self.decoded(path, name)?.into()) };
            Some(EntityData { entity_type: kind.into(), entity_name })
        };
        let Some(entity) = parts.iter().map(part).collect::<Option<Vec<_>>>() else { return };
        let user = entity[0].entity_name.as_ref().filter(|_| matches!(parts, [("user", _)]));
        let quotas = if parts[0].0 == "ip" { ADDRESS_QUOTAS } else { CLIENT_QUOTAS };
        for (key, value) in self.configs(path) {
            if let Some((user, mechanism)) = user.zip(ScramMechanism::from_name(&key)) {
                match scram_credential(user, mechanism, &value) {
                    Some(record) => self.add(path, record),
                    None => self.block(path, format!("the {key} credential is malformed")),
                }
            } else if !quotas.contains(&key.as_str()) {
                self.warn(path, format!("{key} is not a quota of this entity and is left out"));
            } else if let Some(value) = value.trim().parse::<f64>().ok().filter(|value| value.is_finite()) {
                self.add(
                    path,
                    ClientQuotaRecord { entity: entity.clone(), key: key.into(), value, remove: false },
                );
            } else {
                self.block(path, format!("the quota {key} is not a number"));
            }
        }
    }

    pub(super) fn acls(&mut self) {
        for (root, pattern) in
            [("/kafka-acl", PatternType::Literal), ("/kafka-acl-extended/prefixed", PatternType::Prefixed)]
        {
            // Resource names are not encoded, so one that contains a slash spans several znodes.
            for (resource, path) in self.descendants(root) {
                let Some((kind, name)) = resource.split_once('/') else { continue };
                let Some(Acls { acls }) = self.optional_json(path) else { continue };
                for acl in acls {
                    match self.acl(kind, name, pattern, &acl) {
                        Some(record) => self.add(path, record),
                        // Leaving it out could lift a denial.
                        None => self.block(path, "an ACL has an unknown type, operation or permission"),
                    }
                }
            }
        }
    }

    fn acl(
        &self,
        kind: &str,
        name: &str,
        pattern: PatternType,
        acl: &Acl,
    ) -> Option<AccessControlEntryRecord> {
        let kind = ResourceType::from_name(kind).filter(|it| *it != ResourceType::Any)?;
        let operation = Operation::from_name(&acl.operation).filter(|it| *it != Operation::Any)?;
        let permission =
            PermissionType::from_name(&acl.permission_type).filter(|it| *it != PermissionType::Any)?;
        let key = [
            kind.name(),
            pattern.name(),
            name,
            &acl.principal,
            &acl.host,
            operation.name(),
            permission.name(),
        ];
        Some(AccessControlEntryRecord {
            id: self.derived_id(&key),
            resource_type: kind.id(),
            resource_name: name.into(),
            pattern_type: pattern.id(),
            principal: Str::from(&acl.principal),
            host: Str::from(&acl.host),
            operation: operation.id(),
            permission_type: permission.id(),
        })
    }

    pub(super) fn tokens(&mut self) {
        for (_, path) in self.children("/delegation_token/tokens") {
            if let Some(record) = self.token(path) {
                self.add(path, record);
            }
        }
    }

    fn token(&mut self, path: &str) -> Option<DelegationTokenRecord> {
        let token: Token = self.json(path)?;
        let mut principal = |encoded: &String| self.decoded(path, encoded).map(Str::from);
        Some(DelegationTokenRecord {
            owner: principal(&token.owner)?,
            requester: principal(token.token_requester.as_ref().unwrap_or(&token.owner))?,
            renewers: token.renewers.iter().map(principal).collect::<Option<_>>()?,
            issue_timestamp: token.issue_timestamp,
            max_timestamp: token.max_timestamp,
            expiration_timestamp: token.expiry_timestamp,
            token_id: token.token_id.into(),
        })
    }
}

/// Parses `salt=…,stored_key=…,server_key=…,iterations=…`.
fn scram_credential(user: &Str, mechanism: ScramMechanism, text: &str) -> Option<UserScramCredentialRecord> {
    let fields: BTreeMap<&str, &str> = text.split(',').filter_map(|field| field.split_once('=')).collect();
    let bytes = |name: &str| STANDARD.decode(fields.get(name)?).ok();
    Some(UserScramCredentialRecord {
        name: user.clone(),
        mechanism: mechanism.id(),
        salt: bytes("salt")?.into(),
        stored_key: bytes("stored_key")?.into(),
        server_key: bytes("server_key")?.into(),
        iterations: fields.get("iterations")?.parse().ok().filter(|count| *count > 0)?,
    })
}
