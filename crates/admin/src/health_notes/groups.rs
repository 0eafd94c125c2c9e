//! The notes about pauses without an end, and about brokers that would ignore a group's pauses or its key order.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::{Client, Target};
use ottla_metadata::configs::pauses::{self, Pause};
use ottla_model::{Millis, NodeId};
use ottla_protocol::PrivateKey;
use ottla_protocol::api::api_versions::ApiVersionsRequest;

use super::group_configs::{of_groups, value};
use crate::error::list;
use crate::utc::Timestamp;

const ORDER: &str = "share.delivery.order";
/// The version of Diagnose from which a broker honours both configs.
const SUPPORTING_VERSION: i16 = 2;
/// The most entries of one group that a note names.
const NAMED_MAX: usize = 5;

pub(super) async fn notes(client: &Client, up: &[NodeId], timeout: Duration) -> Vec<String> {
    let support = join_all(Vec::from_iter(up.iter().map(|id| is_supporting(client, *id, timeout / 2)))).await;
    let those = |wanted| up.iter().zip(&support).filter(move |it| *it.1 == Some(wanted)).map(|(id, _)| *id);
    let Some(witness) = those(true).next() else { return Vec::new() };
    let groups = of_groups(client, witness, &[pauses::NAME, ORDER]);
    let mut notes = Vec::new();
    for group in client.within(timeout / 2, "checking groups", groups).await.unwrap_or_default() {
        let id = group.resource_name.escape_debug();
        let mut entries = Vec::from_iter(Pause::parse_list(value(&group, pauses::NAME).unwrap_or_default()));
        entries.retain(|entry| entry.end.0 > Timestamp::now().0);
        let configs = [(!entries.is_empty(), pauses::NAME), (value(&group, ORDER) == Some("key"), ORDER)];
        for (_, name) in configs.into_iter().filter(|(is_set, _)| *is_set) {
            notes.extend(those(false).map(|broker| {
                format!(
                    "broker {broker} does not support {name}, and would ignore it for group {id}; upgrade it"
                )
            }));
        }
        entries.retain(|entry| entry.end == Millis::MAX);
        if !entries.is_empty() {
            let named = list(&entries[..entries.len().min(NAMED_MAX)]);
            let more = if entries.len() > NAMED_MAX { " and more" } else { "" };
            notes.push(format!(
                "group {id} is paused in {named}{more} without an end; resume it with `ottla groups resume {id}`"
            ));
        }
    }
    notes
}

/// Returns `None` if the broker does not respond.
async fn is_supporting(client: &Client, broker: NodeId, timeout: Duration) -> Option<bool> {
    let request = ApiVersionsRequest {
        client_software_name: "ottla".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    let response = client.within(timeout, "ApiVersions", client.call(Target::Node(broker), request)).await;
    let keys = response.ok().filter(|response| response.error_code == 0)?.api_keys;
    Some(
        keys.iter()
            .any(|api| api.api_key == PrivateKey::Diagnose as i16 && api.max_version >= SUPPORTING_VERSION),
    )
}
