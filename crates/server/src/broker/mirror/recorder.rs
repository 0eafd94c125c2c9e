//! Stores the evidence of led mirror partitions in their topics' configs, through the controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::configs::AlterOperation;
use ottla_mirroring::evidence::{Evidence, ListEdit};
use ottla_model::ConfigResourceType;
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::timeout;
use tracing::warn;

use super::led::{LedPartition, Unrecorded};
use crate::broker::context::BrokerContext;
use crate::broker::producer::checked;

/// How long one request to the controller may take.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a partition is checked again: after an error, or until the image shows a change.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most topics in one request.
const TOPICS_PER_REQUEST_MAX: usize = 1000;

/// The entries of each list of each topic.
type Edits<'a> = BTreeMap<&'a str, BTreeMap<&'static str, Vec<String>>>;

/// Records the partitions that arrive in `inbox`, and repeats that until the image has their evidence.
pub async fn run(broker: Arc<BrokerContext>, mut inbox: UnboundedReceiver<Unrecorded>) {
    let (mut due, mut was_failing) = (Vec::<Arc<LedPartition>>::new(), false);
    loop {
        let mut arrived = Vec::new();
        let receiving = inbox.recv_many(&mut arrived, usize::MAX);
        let count =
            if due.is_empty() { Ok(receiving.await) } else { timeout(RECHECK_INTERVAL, receiving).await };
        if count == Ok(0) {
            return;
        }
        due.extend(arrived.iter().map(|it| it.led.clone()));
        due.sort_by_key(|led| (led.handle.name.clone(), led.epoch));
        due.dedup_by(|one, other| Arc::ptr_eq(one, other));
        due.retain(|led| led.is_current());
        let (image, all) = (broker.image().clone(), due.clone());
        let (mut edits, mut unchanged) = (<[Edits<'_>; 2]>::default(), Vec::new());
        for led in &all {
            let (topic, index) = (&*led.handle.name.topic, led.handle.name.partition);
            let configs = image.configs.topic(topic);
            let get = |name: &str| configs.get(name).map(|value| &**value);
            let own = led.evidence(Evidence::read(get, index)).edits(get, index);
            unchanged.push(own.iter().all(Vec::is_empty));
            for (all, own) in edits.iter_mut().zip(own) {
                for ListEdit { config, entries } in own {
                    all.entry(topic).or_default().entry(config).or_default().extend(entries);
                }
            }
        }
        let [added, removed] = edits;
        let mut result = alter(&broker, added, AlterOperation::Append).await;
        if result.is_ok() {
            result = alter(&broker, removed, AlterOperation::Subtract).await;
        }
        match &result {
            Err(error) if !was_failing => {
                warn!("cannot store the state of mirror partitions; retrying: {error}")
            }
            _ => {}
        }
        was_failing = result.is_err();
        arrived.into_iter().for_each(Unrecorded::finish);
        // Only after a pause is the image sure to have the earlier changes.
        let mut unchanged = unchanged.into_iter();
        due.retain(|_| count.is_ok() || unchanged.next() == Some(false));
    }
}

async fn alter(broker: &BrokerContext, edits: Edits<'_>, operation: AlterOperation) -> Result<(), String> {
    let config = |(name, entries): (&str, Vec<String>)| AlterableConfig {
        name: name.into(),
        config_operation: operation as i8,
        value: Some(entries.join(",").into()),
    };
    let resource = |(topic, lists): (&str, BTreeMap<_, _>)| AlterConfigsResource {
        resource_type: ConfigResourceType::Topic as i8,
        resource_name: topic.into(),
        configs: lists.into_iter().map(config).collect(),
    };
    let (resources, mut result): (Vec<_>, _) = (edits.into_iter().map(resource).collect(), Ok(()));
    for chunk in resources.chunks(TOPICS_PER_REQUEST_MAX) {
        let request = IncrementalAlterConfigsRequest { resources: chunk.to_vec(), validate_only: false };
        let response = timeout(TIMEOUT, broker.controller.incremental_alter_configs(request)).await;
        let response =
            response.map_err(|_| "the controller does not respond")?.map_err(|it| it.to_string())?;
        for it in &response.responses {
            if let Err(error) = checked(it.error_code) {
                let message = it.error_message.as_deref().unwrap_or_default();
                result = Err(format!("topic {}: {}: {message}", it.resource_name, error.name()));
            }
        }
    }
    result
}
