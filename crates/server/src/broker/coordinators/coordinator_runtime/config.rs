//! The configuration of a coordinator runtime.

use std::time::Duration;

use ottla_record::Compression;

/// How a runtime reads and writes its internal topic.
#[derive(Clone, Copy, Debug)]
pub struct RuntimeConfig {
    /// The internal topic.
    pub topic: &'static str,
    /// The topic's configured partition count, which applies until the topic exists.
    pub partitions: i32,
    /// The compression of appended batches.
    pub compression: Compression,
    /// How much of the log one read fetches during loading.
    pub load_buffer_bytes: usize,
    /// How long loading waits for the log's tail to be committed before it serves reads from the committed prefix.
    pub commit_timeout: Duration,
}
