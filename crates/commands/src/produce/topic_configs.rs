//! The configs of the topic of `ottla produce`. The command works without them, because a producer needs only `WRITE`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::admin::{ConfigResourceType, Resource};
use ottla_client::{Admin, ClientConfig};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `None` if the configs cannot be read.
pub async fn fetch(config: &ClientConfig, topic: &str) -> Option<BTreeMap<String, String>> {
    let (admin, resource) =
        (Admin::new(config).ok()?, Resource { kind: ConfigResourceType::Topic, name: topic.to_owned() });
    let configs = admin.client().within(LOOKUP_TIMEOUT, "DescribeConfigs", admin.describe_configs(&resource));
    Some(configs.await.ok()?.into_iter().filter_map(|it| Some((it.name, it.value?))).collect())
}
