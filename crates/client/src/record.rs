//! Records to send. They borrow their data, which is copied once, into the batch.

use std::sync::Arc;

use ottla_model::{Millis, Offset};

/// A record header: a key and an optional value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    /// The header key. A record may have several headers with the same key.
    pub key: &'a str,
    /// The header value. `None` (null) is distinct from an empty value.
    pub value: Option<&'a [u8]>,
}

impl<'a> Header<'a> {
    /// Creates a header with a non-null value.
    pub const fn new(key: &'a str, value: &'a [u8]) -> Self {
        Self { key, value: Some(value) }
    }
}

/// A record to send. It borrows its data, which the producer copies before `send` returns.
///
/// ```
/// use ottla_client::{Header, Record};
///
/// let headers = [Header::new("trace", b"42")];
/// let record = Record::to("orders").key(b"customer-7").value(b"two apples").headers(&headers);
/// assert_eq!(record.topic, "orders");
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// The destination topic. A missing topic is created if the broker has `auto.create.topics.enable` set.
    pub topic: &'a str,
    /// The destination partition. If `None`, the partitioner chooses one.
    pub partition: Option<i32>,
    /// The timestamp in milliseconds since the Unix epoch. If `None`, the current time is used.
    pub timestamp: Option<Millis>,
    /// The key, used for partitioning and log compaction.
    pub key: Option<&'a [u8]>,
    /// The value. `None` is a tombstone, which deletes the key in a compacted topic.
    pub value: Option<&'a [u8]>,
    /// The headers. Consumers receive them in this order.
    pub headers: &'a [Header<'a>],
}

impl<'a> Record<'a> {
    /// Creates a record for `topic` with no key, value or headers.
    pub const fn to(topic: &'a str) -> Self {
        Self { topic, partition: None, timestamp: None, key: None, value: None, headers: &[] }
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.key = Some(key.as_ref());
        self
    }

    /// Sets the value.
    #[must_use]
    pub fn value(mut self, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.value = Some(value.as_ref());
        self
    }

    /// Sets the headers, replacing any earlier ones.
    #[must_use]
    pub const fn headers(mut self, headers: &'a [Header<'a>]) -> Self {
        self.headers = headers;
        self
    }

    /// Sets the partition, bypassing the partitioner. `send` fails if the topic has no such partition.
    #[must_use]
    pub const fn partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the creation time, in milliseconds since the Unix epoch. On topics with
    /// `message.timestamp.type=LogAppendTime` the broker replaces it.
    #[must_use]
    pub const fn timestamp(mut self, timestamp: Millis) -> Self {
        self.timestamp = Some(timestamp);
        self
    }
}

/// The location of a delivered record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The topic that the record was sent to.
    pub topic: Arc<str>,
    /// The partition that the record was sent to.
    pub partition: i32,
    /// The record's offset. [`Offset::NONE`] with `acks=0`, or if the broker reported a retry as a duplicate without
    /// its offset.
    pub offset: Offset,
    /// The broker's timestamp if the topic uses `LogAppendTime`. Otherwise [`Millis::NONE`], and the record keeps its
    /// own timestamp.
    pub log_append_time: Millis,
}
