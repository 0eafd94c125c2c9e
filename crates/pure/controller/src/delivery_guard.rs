//! Rejects the changes by which a delayed or scheduled topic would inherit a config that conflicts with that.
//!
//! The controller does not know the files of other brokers. A broker ignores the conflicting defaults in its own.

use ottla_metadata::ConfigResource;
use ottla_metadata::configs::ConfigMap;
use ottla_metadata::configs::delivery::{self, Timing};
use ottla_model::ConfigResourceType;

use crate::admitted_configs::AdmittedConfigs;

/// Checks that a resource may have the configs `after`. Returns the message of the first violation.
pub(crate) fn check_configs(
    admitted: &AdmittedConfigs<'_>,
    resource: &ConfigResource,
    after: &ConfigMap,
) -> Result<(), String> {
    let waits = |own: &ConfigMap| Timing::of(own) != Timing::Immediate;
    if resource.kind == ConfigResourceType::Topic && waits(after) {
        for broker in &admitted.brokers() {
            delivery::check(&resource.name, after, &admitted.layers(broker, None))?;
        }
    } else if resource.kind == ConfigResourceType::Broker {
        let topics =
            Vec::from_iter(admitted.of_kind(ConfigResourceType::Topic).filter(|(_, own)| waits(own)));
        let brokers = if resource.name.is_empty() { admitted.brokers() } else { [resource.clone()].into() };
        for broker in brokers.iter().filter(|_| !topics.is_empty()) {
            let (before, after) =
                (admitted.layers(broker, None), admitted.layers(broker, Some((resource, after))));
            for (ConfigResource { name, .. }, own) in &topics {
                if let Err(message) = delivery::check(name, own, &after)
                    && delivery::check(name, own, &before).is_ok()
                {
                    return Err(format!(
                        "Topic {name} would inherit this default, but its {message} Give the topic its own value first."
                    ));
                }
            }
        }
    }
    Ok(())
}
