//! Client quotas by user, client id and IP address.

use std::collections::BTreeMap;

use ottla_protocol::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntityData, AlterClientQuotasRequestEntryData,
    AlterClientQuotasResponse, OpData,
};
use ottla_protocol::api::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};

use super::Admin;
use crate::client::Target;
use crate::error::{Error, Result};

/// The entity that a quota applies to: a map from entity type (`user`, `client-id` or `ip`) to name. The name `None`
/// selects the default entity of that type.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// A filter on the name of one entity type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaMatch {
    /// Matches the entity with this name.
    Name(String),
    /// Matches the default entity.
    Default,
    /// Matches every entity of the type.
    Any,
}

impl Admin {
    /// Returns the quota values of the entities that match `filter`, a list of entity types and name filters. With
    /// `strict`, entities that have additional types are excluded.
    pub async fn describe_client_quotas(
        &self,
        filter: &[(String, QuotaMatch)],
        strict: bool,
    ) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>> {
        let components = filter.iter().map(|(kind, wanted)| {
            let (match_type, name) = match wanted {
                QuotaMatch::Name(name) => (0, Some(name.as_str().into())),
                QuotaMatch::Default => (1, None),
                QuotaMatch::Any => (2, None),
            };
            ComponentData { entity_type: kind.as_str().into(), match_type, r#match: name }
        });
        let request = DescribeClientQuotasRequest { components: components.collect(), strict };
        let check = |response: &DescribeClientQuotasResponse| {
            Error::check(response.error_code, response.error_message.as_deref())
        };
        let response = self.request(Target::Any, request, check).await?;
        let entries = response.entries.into_iter().flatten().map(|entry| {
            let entity = entry.entity.into_iter().map(|part| {
                (part.entity_type.as_str().to_owned(), part.entity_name.map(|name| name.as_str().to_owned()))
            });
            let values = entry.values.into_iter().map(|value| (value.key.as_str().to_owned(), value.value));
            (entity.collect(), values.collect())
        });
        Ok(entries.collect())
    }

    /// Changes quotas of one entity. Each change is a quota name with its new value, or `None` to remove the quota.
    pub async fn alter_client_quotas(
        &self,
        entity: &QuotaEntity,
        changes: &[(String, Option<f64>)],
    ) -> Result<()> {
        let parts = entity.iter().map(|(kind, name)| AlterClientQuotasRequestEntityData {
            entity_type: kind.as_str().into(),
            entity_name: name.as_deref().map(Into::into),
        });
        let ops = changes.iter().map(|(key, value)| OpData {
            key: key.as_str().into(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        });
        let entry = AlterClientQuotasRequestEntryData { entity: parts.collect(), ops: ops.collect() };
        let request = AlterClientQuotasRequest { entries: vec![entry], validate_only: false };
        let check = |response: &AlterClientQuotasResponse| {
            let mut entries = response.entries.iter();
            entries.try_for_each(|entry| Error::check(entry.error_code, entry.error_message.as_deref()))
        };
        self.request(Target::Controller, request, check).await.map(drop)
    }
}
