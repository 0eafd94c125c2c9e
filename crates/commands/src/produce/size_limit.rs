//! The topic's limit on the size of a record. `ottla produce` follows it, and names it in errors.

use std::sync::OnceLock;

use anyhow::Result;
use ottla_client::{ClientConfig, Error};
use ottla_model::ErrorCode;

use super::topic_configs;
use crate::connect;
use crate::exit::{Usage, with_hint};

const REQUEST_CONFIG: &str = "max.request.size";
const BUFFER_CONFIG: &str = "buffer.memory";
/// A producer overestimates the size of a record by less than this.
const ESTIMATE_ERROR_BYTES: i64 = 64;
/// Compression enlarges a record by less than this fraction of it.
const EXPANSION_DIVISOR: i64 = 64;

/// The topic's `max.message.bytes`, which is requested when it is first needed.
pub struct SizeLimit {
    config: ClientConfig,
    topic: String,
    /// `None` if it cannot be read.
    bytes: OnceLock<Option<i64>>,
}

impl SizeLimit {
    pub fn new(config: &ClientConfig, topic: &str) -> Self {
        Self { config: config.clone(), topic: topic.to_owned(), bytes: OnceLock::new() }
    }

    /// The first call blocks.
    fn bytes(&self) -> Option<i64> {
        let fetch = || connect::run_aside(async || topic_configs::fetch(&self.config, &self.topic).await);
        *self.bytes.get_or_init(|| fetch()?.get("max.message.bytes")?.parse().ok())
    }

    /// Returns the config of a producer that follows the limit. Returns `None` if the limit is unknown or needs no
    /// change, or if the user has set one.
    pub fn raised(&self) -> Result<Option<ClientConfig>> {
        let limit = self.bytes().filter(|_| !self.config.is_set(REQUEST_CONFIG));
        // Without responses, a broker rejects a batch by closing the connection, which also loses the batches after it.
        let size =
            limit.map(|limit| match (self.config.text("acks"), self.config.text("compression.type")) {
                ("0", "none") => limit,
                ("0", _) => limit - limit / EXPANSION_DIVISOR,
                _ => (limit + ESTIMATE_ERROR_BYTES).min(i32::MAX.into()),
            });
        let size = size.filter(|size| limit.min(Some(*size)) > Some(self.config.int(REQUEST_CONFIG)));
        let Some(size) = size else { return Ok(None) };
        let mut raised = self.config.clone().with(REQUEST_CONFIG, size)?;
        if !raised.is_set(BUFFER_CONFIG) {
            raised.set(BUFFER_CONFIG, size.max(raised.int(BUFFER_CONFIG)))?;
        }
        Ok(Some(raised))
    }

    /// Adds the limit, and how to raise it, to the error of a record that is too large.
    pub fn explain(&self, error: Error) -> anyhow::Error {
        let topic = self.topic.escape_debug();
        let hint = || format!("`ottla topics set {topic} max.message.bytes=SIZE` raises the topic's limit");
        match error {
            Error::RecordTooLarge { bytes, setting, .. } => match self.bytes() {
                Some(limit) if bytes as i64 > limit && !self.config.is_set(setting) => {
                    let text = format!(
                        "a record of {bytes} bytes exceeds max.message.bytes of {topic} ({limit} bytes)"
                    );
                    with_hint(Usage(text), hint())
                }
                _ => with_hint(
                    error,
                    format!(
                        "-X {setting}=BYTES raises that limit; the topic's max.message.bytes applies too"
                    ),
                ),
            },
            _ if error.code() == Some(ErrorCode::MessageTooLarge) => {
                let limit = self.bytes().map_or(String::new(), |limit| format!(" ({limit} bytes)"));
                let text = format!("the record exceeds max.message.bytes of {topic}{limit}");
                with_hint(anyhow::Error::from(error).context(text), hint())
            }
            _ => error.into(),
        }
    }
}
