//! A typed builder for [`ClientConfig`].

use std::time::Duration;

use super::{ClientConfig, ConfigError};

/// The acknowledgements that the producer requires before it considers a record delivered (`acks`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// Waits for all in-sync replicas (`acks=all`). This is the default.
    All,
    /// Waits for the leader only (`acks=1`).
    Leader,
    /// Does not wait for an acknowledgement (`acks=0`). Records can be lost without an error.
    None,
}

/// A compression codec, with an optional level for codecs that have levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// No compression. This is the default.
    None,
    /// Gzip at level 1 to 9. `None` uses zlib's default level.
    Gzip(Option<u8>),
    /// Snappy, which has no levels.
    Snappy,
    /// LZ4 at level 1 to 17. `None` means 9, which selects the fast compressor; all other levels select the
    /// high-compression one.
    Lz4(Option<u8>),
    /// Zstandard at level -131072 to 22. `None` means 3.
    Zstd(Option<i32>),
}

/// Where a consumer starts if it has no committed offset or its offset is out of range (`auto.offset.reset`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// Starts at the log start offset.
    Earliest,
    /// Starts after the last record. This is the default.
    Latest,
    /// Returns an error from `poll` instead of choosing an offset.
    None,
    /// Starts at the first record that is not older than this duration.
    ByDuration(Duration),
}

/// A builder for [`ClientConfig`] with typed methods for common configs. Use [`Self::set`] for all others.
///
/// ```
/// use std::time::Duration;
///
/// use ottla_client::{ClientConfig, config::{Acks, Compression}};
///
/// let config = ClientConfig::builder("localhost:9092")
///     .acks(Acks::All)
///     .compression(Compression::Zstd(Some(5)))
///     .linger(Duration::from_millis(20))
///     .build()?;
/// assert_eq!(config.text("compression.type"), "zstd");
/// assert_eq!(config.int("compression.zstd.level"), 5);
/// assert!(ClientConfig::builder("localhost:9092").set("linger", 1).build().is_err());
/// # Ok::<(), ottla_client::ConfigError>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct ConfigBuilder {
    pub(super) config: ClientConfig,
    /// The first error, which `build` returns.
    failed: Option<ConfigError>,
}

macro_rules! settings {
    ($($(#[$doc:meta])* $method:ident: $kind:ty => $name:literal, |$value:ident| $text:expr;)*) => {
        $(
            $(#[$doc])*
            #[doc = concat!("\nThe config is `", $name, "`.")]
            pub fn $method(self, $value: $kind) -> Self {
                self.set($name, $text)
            }
        )*
    };
}

impl ClientConfig {
    /// Returns a typed builder. `bootstrap_servers` is a comma-separated list of `host:port` addresses.
    pub fn builder(bootstrap_servers: &str) -> ConfigBuilder {
        ConfigBuilder { config: Self::new(bootstrap_servers), failed: None }
    }
}

impl ConfigBuilder {
    /// Sets any config by name. An invalid name or value is reported by [`Self::build`].
    pub fn set(mut self, name: &str, value: impl ToString) -> Self {
        if let Err(error) = self.config.set(name, value) {
            self.failed.get_or_insert(error);
        }
        self
    }

    /// Returns the configuration.
    ///
    /// # Errors
    /// Returns the first error that occurred while setting a config; see [`ClientConfig::set`]. Conflicts between
    /// configs are detected later, when a producer or consumer is created.
    pub fn build(self) -> Result<ClientConfig, ConfigError> {
        self.failed.map_or(Ok(self.config), Err)
    }

    /// Sets the producer's compression codec and level. Default: no compression.
    ///
    /// The configs are `compression.type` and `compression.<codec>.level`.
    pub fn compression(self, compression: Compression) -> Self {
        match compression {
            Compression::None => self.set("compression.type", "none"),
            Compression::Gzip(None) => self.set("compression.type", "gzip"),
            Compression::Gzip(Some(level)) => {
                self.set("compression.type", "gzip").set("compression.gzip.level", level)
            }
            Compression::Snappy => self.set("compression.type", "snappy"),
            Compression::Lz4(None) => self.set("compression.type", "lz4"),
            Compression::Lz4(Some(level)) => {
                self.set("compression.type", "lz4").set("compression.lz4.level", level)
            }
            Compression::Zstd(None) => self.set("compression.type", "zstd"),
            Compression::Zstd(Some(level)) => {
                self.set("compression.type", "zstd").set("compression.zstd.level", level)
            }
        }
    }

    /// Sets where the consumer starts if it has no valid offset. Default: [`OffsetReset::Latest`].
    ///
    /// The config is `auto.offset.reset`.
    pub fn offset_reset(self, reset: OffsetReset) -> Self {
        let name = "auto.offset.reset";
        match reset {
            OffsetReset::Earliest => self.set(name, "earliest"),
            OffsetReset::Latest => self.set(name, "latest"),
            OffsetReset::None => self.set(name, "none"),
            OffsetReset::ByDuration(age) => {
                self.set(name, format!("by_duration:PT{}.{:03}S", age.as_secs(), age.subsec_millis()))
            }
        }
    }

    settings! {
        /// Sets the name that identifies this client in broker logs, metrics and quotas. Default: empty.
        client_id: &str => "client.id", |id| id;
        /// Sets the rack of this client, so that a consumer can fetch from a replica in the same rack. Default: none.
        rack: &str => "client.rack", |rack| rack;
        /// Sets how long to wait for the response to one request. Default: 30 seconds.
        request_timeout: Duration => "request.timeout.ms", |time| time.as_millis();
        /// Sets the acknowledgements that the producer requires. Default: [`Acks::All`].
        acks: Acks => "acks", |acks| match acks { Acks::All => "all", Acks::Leader => "1", Acks::None => "0" };
        /// Sets the target size of a batch in bytes, after compression. Default: 16384.
        batch_size: usize => "batch.size", |bytes| bytes;
        /// Sets the limit in bytes for all buffered and in-flight records. Default: 32 MiB.
        buffer_memory: usize => "buffer.memory", |bytes| bytes;
        /// Sets how long a batch that is not full waits for more records. Default: 5 ms.
        linger: Duration => "linger.ms", |time| time.as_millis();
        /// Sets how long the producer tries to deliver a record, including retries. Default: 2 minutes.
        delivery_timeout: Duration => "delivery.timeout.ms", |time| time.as_millis();
        /// Sets how long `send` waits for buffer space or metadata. Default: 60 seconds.
        max_block: Duration => "max.block.ms", |time| time.as_millis();
        /// Sets whether the producer is idempotent, so that retries neither duplicate nor reorder records. Default:
        /// true, unless `acks`, `retries` or `max.in.flight.requests.per.connection` conflicts with it.
        idempotence: bool => "enable.idempotence", |on| on;
        /// Sets the id under which the producer runs transactions. Default: none.
        transactional_id: &str => "transactional.id", |id| id;
        /// Sets the time after which the coordinator aborts an open transaction. Default: 60 seconds.
        transaction_timeout: Duration => "transaction.timeout.ms", |time| time.as_millis();
        /// Sets the consumer group. Default: none.
        group: &str => "group.id", |id| id;
        /// Sets the instance id that makes the consumer a static group member. Default: none.
        group_instance: &str => "group.instance.id", |id| id;
        /// Sets whether the consumer commits its positions automatically. Default: true if it has a group.
        auto_commit: bool => "enable.auto.commit", |on| on;
        /// Sets whether the consumer skips records of open and aborted transactions. Default: false.
        read_committed: bool => "isolation.level",
            |only| if only { "read_committed" } else { "read_uncommitted" };
        /// Sets the maximum number of records that one poll returns. Default: 500.
        max_poll_records: usize => "max.poll.records", |count| count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::reset_policy::ResetPolicy;

    #[test]
    fn typed_methods_set_the_matching_configs() {
        let second = Duration::from_secs(1);
        let typed = ClientConfig::builder("a:1")
            .client_id("c")
            .rack("r")
            .request_timeout(second)
            .acks(Acks::Leader)
            .batch_size(2)
            .buffer_memory(3)
            .linger(4 * second)
            .delivery_timeout(5 * second)
            .max_block(6 * second)
            .idempotence(false)
            .transactional_id("t")
            .transaction_timeout(9 * second)
            .group("g")
            .group_instance("i")
            .auto_commit(false)
            .read_committed(true)
            .max_poll_records(7)
            .compression(Compression::Gzip(Some(8)))
            .offset_reset(OffsetReset::ByDuration(Duration::from_millis(90_005)));
        let named = [
            ("bootstrap.servers", "a:1"),
            ("client.id", "c"),
            ("client.rack", "r"),
            ("request.timeout.ms", "1000"),
            ("acks", "1"),
            ("batch.size", "2"),
            ("buffer.memory", "3"),
            ("linger.ms", "4000"),
            ("delivery.timeout.ms", "5000"),
            ("max.block.ms", "6000"),
            ("enable.idempotence", "false"),
            ("group.id", "g"),
            ("group.instance.id", "i"),
            ("enable.auto.commit", "false"),
            ("isolation.level", "read_committed"),
            ("max.poll.records", "7"),
            ("compression.type", "gzip"),
            ("compression.gzip.level", "8"),
            ("auto.offset.reset", "by_duration:PT90.005S"),
            ("transactional.id", "t"),
            ("transaction.timeout.ms", "9000"),
        ];
        assert_eq!(typed.build(), ClientConfig::from_pairs(named));
        assert_eq!(ResetPolicy::parse(named[18].1), Some(ResetPolicy::ByDuration { ms: 90_005 }));
    }

    #[test]
    fn every_enum_variant_maps_to_a_valid_config_value() {
        let value = |builder: ConfigBuilder, name| builder.build().unwrap().text(name).to_owned();
        let builder = || ClientConfig::builder("a:1");
        for (acks, text) in [(Acks::All, "all"), (Acks::Leader, "1"), (Acks::None, "0")] {
            assert_eq!(value(builder().acks(acks), "acks"), text);
        }
        for (codec, text) in [
            (Compression::None, "none"),
            (Compression::Gzip(None), "gzip"),
            (Compression::Snappy, "snappy"),
            (Compression::Lz4(None), "lz4"),
            (Compression::Lz4(Some(17)), "lz4"),
            (Compression::Zstd(None), "zstd"),
            (Compression::Zstd(Some(22)), "zstd"),
        ] {
            assert_eq!(value(builder().compression(codec), "compression.type"), text);
        }
        for (reset, policy) in [
            (OffsetReset::Earliest, ResetPolicy::Earliest),
            (OffsetReset::Latest, ResetPolicy::Latest),
            (OffsetReset::None, ResetPolicy::None),
        ] {
            let text = value(builder().offset_reset(reset), "auto.offset.reset");
            assert_eq!(ResetPolicy::parse(&text), Some(policy));
        }
    }
}
