//! The warning about records whose timestamps are older than their topic's retention.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_admin::units;
use ottla_admin::utc::Timestamp;
use ottla_client::ClientConfig;
use ottla_model::Millis;

use super::topic_configs;

/// The oldest timestamp that the input or an option has given a record.
pub struct Oldest(AtomicI64);

impl Default for Oldest {
    fn default() -> Self {
        Self(i64::MAX.into())
    }
}

impl Oldest {
    pub fn add(&self, time: Millis) {
        self.0.fetch_min(if time.0 < 0 { i64::MAX } else { time.0 }, Ordering::Relaxed);
    }

    /// Says nothing if the topic's configs cannot be read.
    pub async fn warn_of_retention(&self, config: &ClientConfig, topic: &str) {
        let age_ms = Timestamp::now().0.saturating_sub(self.0.load(Ordering::Relaxed));
        if age_ms > 0
            && let Some(retention_ms) =
                retention_ms(config, topic).await.filter(|it| (0..age_ms).contains(it))
        {
            let (age, retention) = (units::period(age_ms), units::period(retention_ms));
            warning!(
                "timestamps are up to {age} old, but retention.ms of {} is {retention}: a segment that has only such \
                 records is deleted at the next check. Raise retention.ms, or leave the timestamps out",
                topic.escape_debug()
            );
        }
    }
}

/// Returns the retention of a topic that deletes its records by the producers' timestamps.
async fn retention_ms(config: &ClientConfig, topic: &str) -> Option<i64> {
    let configs = topic_configs::fetch(config, topic).await?;
    let value = |name: &str| configs.get(name);
    let applies =
        value("cleanup.policy")?.contains("delete") && value("message.timestamp.type")? == "CreateTime";
    value("retention.ms").filter(|_| applies)?.parse().ok()
}
