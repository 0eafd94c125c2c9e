//! The controller mutation quota (KIP-599) of CreateTopics, CreatePartitions and DeleteTopics.

use ottla_controller::MutationBudget;
use ottla_protocol::{ApiKey, RequestKey};

use super::context::RequestContext;
use crate::broker::Broker;

/// Returns the first version whose topics are rejected while the quota is exceeded. Older clients are only throttled.
fn first_strict_version(key: RequestKey) -> i16 {
    match key.kafka() {
        Some(ApiKey::CreateTopics) => 6,
        Some(ApiKey::DeleteTopics) => 5,
        _ => 3,
    }
}

/// Runs `decide` with the client's budget and charges what it has used. Returns its response and the throttle time.
pub(super) async fn charge<T, E, F>(
    broker: &Broker,
    context: &RequestContext,
    decide: impl FnOnce(MutationBudget) -> F,
) -> Result<(T, i32), E>
where
    F: Future<Output = Result<(T, MutationBudget), E>>,
{
    let Some(quota) = broker.context.quotas.mutations(context.client()).await else {
        return Ok((decide(MutationBudget::default()).await?.0, 0));
    };
    let is_strict = context.api_version >= first_strict_version(context.api_key);
    let budget = MutationBudget { balance: is_strict.then(|| quota.take(0.0)), ..MutationBudget::default() };
    let (response, budget) = decide(budget).await?;
    let balance = quota.take(budget.used as f64);
    // The request that overdraws a strict quota is not throttled itself.
    let is_throttled = if is_strict { budget.is_exceeded } else { budget.used > 0 };
    Ok((response, if is_throttled { quota.throttle_time_ms(balance) } else { 0 }))
}
