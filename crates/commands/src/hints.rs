//! Advice for a name that does not exist: the similar name of a topic, a group or a config.
//!
//! Topics and groups are suggested only from what the brokers list to the user, so a hint reveals no hidden name.

pub mod configs;
pub mod denial;

use std::sync::OnceLock;
use std::time::Duration;

use ottla_admin::Error::{UnknownGroup, UnknownTopic};
use ottla_client::{Admin, ClientConfig};
use ottla_settings::spelling::suggestion;

use crate::exit::with_hint;

/// An error is printed without a suggestion if listing the names takes longer.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// The config of the command's first client.
static CONFIG: OnceLock<ClientConfig> = OnceLock::new();

/// Records the config with which the command connects.
pub fn set_config(config: &ClientConfig) {
    CONFIG.get_or_init(|| config.clone());
}

/// Returns the hint for a name that is similar to one of `names`.
pub fn did_you_mean<N: AsRef<str>>(written: &str, names: impl IntoIterator<Item = N>) -> Option<String> {
    suggestion(written, names).map(|name| format!("did you mean {}?", crate::escape::line(name.as_ref())))
}

/// Adds a suggestion to the error for an unknown topic or group.
pub async fn with_similar_name(error: anyhow::Error) -> anyhow::Error {
    let connect = || Admin::new(CONFIG.get()?).ok();
    let hint = async {
        match error.downcast_ref()? {
            UnknownTopic(name) => did_you_mean(name, connect()?.metadata().await.ok()?.topics.keys()),
            UnknownGroup(id) => {
                did_you_mean(id, connect()?.list_groups().await.ok()?.iter().map(|it| &it.id))
            }
            _ => None,
        }
    };
    match tokio::time::timeout(LIST_TIMEOUT, hint).await {
        Ok(Some(hint)) => with_hint(error, hint),
        _ => error,
    }
}
