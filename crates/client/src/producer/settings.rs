//! The producer's configs, validated against each other.

use std::time::Duration;

use ottla_record::{Codec, Compression};
use ottla_timers::Timer;

use crate::config::{ClientConfig, ConfigError};

/// The parsed configuration of one producer.
#[derive(Clone, Debug)]
pub struct ProducerSettings {
    /// -1: all in-sync replicas, 1: the leader, 0: no acknowledgement.
    pub acks: i16,
    pub batch_bytes: usize,
    pub buffer_bytes: usize,
    pub compression: Compression,
    pub delivery_timeout: Duration,
    pub idempotence: bool,
    pub linger: Duration,
    pub max_block: Duration,
    pub metadata_max_age: Duration,
    pub metadata_max_idle: Duration,
    /// How often blocked batches are checked for expiry.
    pub tick_ms: u64,
    pub in_flight_max: usize,
    pub request_bytes_max: usize,
    pub request_timeout: Duration,
    pub retries: u32,
    pub partitioner: String,
    pub adaptive: bool,
    /// 0 disables the availability check.
    pub availability_timeout_ms: u64,
    pub ignore_keys: bool,
    pub transactional_id: Option<String>,
    pub transaction_timeout_ms: i32,
}

impl ProducerSettings {
    /// Parses the configs. If they conflict, the error names them and the valid values.
    pub fn new(config: &ClientConfig) -> Result<Self, ConfigError> {
        let codec = Codec::from_name(config.text("compression.type")).unwrap_or_default();
        let level = match codec {
            Codec::None | Codec::Snappy => 0,
            codec => config.int(&format!("compression.{codec}.level")) as i32,
        };
        let acks = match config.text("acks") {
            "0" => 0,
            "1" => 1,
            _ => -1,
        };
        let transactional_id = Some(config.text("transactional.id").to_owned()).filter(|id| !id.is_empty());
        let settings = Self {
            acks,
            batch_bytes: (config.int("batch.size") as usize).max(1),
            buffer_bytes: config.int("buffer.memory") as usize,
            compression: Compression { codec, level },
            delivery_timeout: config.millis("delivery.timeout.ms"),
            // As in Kafka, conflicting configs disable idempotence unless it was enabled explicitly or is needed.
            idempotence: config.bool("enable.idempotence")
                && (config.is_set("enable.idempotence")
                    || transactional_id.is_some()
                    || acks == -1
                        && config.int("retries") > 0
                        && config.int("max.in.flight.requests.per.connection") <= 5),
            linger: config.millis("linger.ms"),
            max_block: config.millis("max.block.ms"),
            metadata_max_age: config.millis("metadata.max.age.ms"),
            tick_ms: Timer::SenderTick.or(Duration::from_secs(1)).as_millis() as u64,
            metadata_max_idle: Timer::MetadataIdle.or(config.millis("metadata.max.idle.ms")),
            in_flight_max: config.int("max.in.flight.requests.per.connection") as usize,
            request_bytes_max: config.int("max.request.size") as usize,
            request_timeout: config.millis("request.timeout.ms"),
            retries: config.int("retries") as u32,
            partitioner: config.text("partitioner").to_owned(),
            adaptive: config.bool("partitioner.adaptive.partitioning.enable"),
            availability_timeout_ms: config.int("partitioner.availability.timeout.ms") as u64,
            ignore_keys: config.bool("partitioner.ignore.keys"),
            transactional_id,
            transaction_timeout_ms: config.int("transaction.timeout.ms") as i32,
        };
        settings.check(config)?;
        let least = settings.linger + settings.request_timeout;
        Ok(Self { delivery_timeout: settings.delivery_timeout.max(least), ..settings })
    }

    fn check(&self, config: &ClientConfig) -> Result<(), ConfigError> {
        let invalid = |name: &str, allowed: &str| ConfigError::Invalid {
            name: name.into(),
            value: config.text(name).into(),
            allowed: allowed.into(),
        };
        if self.transactional_id.is_some() && !self.idempotence {
            return Err(invalid("enable.idempotence", "true when transactional.id is set"));
        }
        if self.idempotence {
            let is_transactional = self.transactional_id.is_some();
            let when = if is_transactional { "transactional.id is set" } else { "enable.idempotence=true" };
            if self.acks != -1 {
                return Err(invalid("acks", &format!("all when {when}")));
            }
            if self.in_flight_max > 5 {
                let name = "max.in.flight.requests.per.connection";
                return Err(invalid(name, &format!("at most 5 when {when}")));
            }
            if self.retries == 0 {
                return Err(invalid("retries", &format!("greater than 0 when {when}")));
            }
        }
        let least = self.linger + self.request_timeout;
        if self.delivery_timeout < least && config.is_set("delivery.timeout.ms") {
            let allowed = format!("at least linger.ms + request.timeout.ms, which is {}", least.as_millis());
            return Err(invalid("delivery.timeout.ms", &allowed));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicting_configs_disable_idempotence_unless_it_is_explicit() {
        let settings = |pairs: &[(&str, &str)]| {
            ProducerSettings::new(&ClientConfig::from_pairs(pairs.iter().copied()).unwrap())
        };
        assert!(settings(&[]).unwrap().idempotence);
        assert!(!settings(&[("acks", "1")]).unwrap().idempotence);
        let error = settings(&[("acks", "1"), ("enable.idempotence", "true")]).unwrap_err();
        assert_eq!(error.to_string(), "acks=1: must be all when enable.idempotence=true");
        assert_eq!(settings(&[("linger.ms", "150000")]).unwrap().delivery_timeout.as_secs(), 180);
        let error = settings(&[("delivery.timeout.ms", "10")]).unwrap_err();
        assert!(error.to_string().contains("which is 30005"), "{error}");
    }

    #[test]
    fn transactional_id_rejects_configs_that_conflict_with_idempotence() {
        for (name, value, allowed) in [
            ("enable.idempotence", "false", "true"),
            ("acks", "1", "all"),
            ("retries", "0", "greater than 0"),
            ("max.in.flight.requests.per.connection", "6", "at most 5"),
        ] {
            let config = ClientConfig::from_pairs([("transactional.id", "t"), (name, value)]).unwrap();
            let error = ProducerSettings::new(&config).unwrap_err().to_string();
            assert_eq!(error, format!("{name}={value}: must be {allowed} when transactional.id is set"));
        }
    }
}
