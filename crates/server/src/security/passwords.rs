//! Reloads the passwords of PLAIN and SCRAM whose JAAS entries refer to a config provider.

use std::sync::Arc;
use std::time::Duration;

use ottla_runtime::loops;
use tracing::{info, warn};

use super::Security;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Security {
    /// Applies changed passwords to later logins, in both directions. Starts no task if none can change.
    pub fn watch_passwords(self: &Arc<Self>) {
        let (security, mut applied) = (Arc::downgrade(self), self.sources.passwords());
        if applied.is_empty() {
            return;
        }
        tokio::spawn(async move {
            while let Some(security) = security.upgrade() {
                let check = move || {
                    security.sources.resolve();
                    let present = security.sources.passwords();
                    if present != applied {
                        security.reload_passwords();
                    }
                    present
                };
                let Ok(present) = loops::run_long(check).await else { return };
                applied = present;
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        });
    }

    fn reload_passwords(&self) {
        let listeners = self.listeners.lock().clone();
        let served =
            listeners.iter().map(|(name, it)| (name.as_str(), it.reload_passwords(name, &self.sources)));
        let reached = [&self.to_brokers, &self.to_controllers]
            .map(|it| (it.listener(), it.reload_password(&self.sources)));
        let failures =
            Vec::from_iter(served.chain(reached).filter_map(|(name, result)| Some((name, result.err()?))));
        if failures.is_empty() {
            info!("reloaded the passwords from their config providers");
        }
        for (listener, error) in failures {
            warn!(%listener, "keeping the previous passwords: {}", error.without_jaas_text());
        }
    }
}
