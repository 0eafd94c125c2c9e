//! The checks that the fuzz targets in `fuzz/` run on each input. A check panics if it finds a bug.
//!
//! They are in the workspace so that `cargo test` can replay the seeds in `fuzz/seeds` without libFuzzer.
//!
//! Each target's module describes its input and its checks. Every target also fails on more memory than its input
//! justifies.

mod certificate_path;
mod checkpoint;
mod config_value;
mod coordinator;
mod index_recovery;
mod jaas;
mod key_store;
mod log_dir;
mod metadata;
mod properties;
mod record_batch;
mod record_json;
mod request;
mod response;
mod round_trip;
mod sasl_client;
mod sasl_server;
mod schemas;
mod segment_recovery;
mod stored_record;
mod subscription_regex;
mod tables;
mod zookeeper;
mod zookeeper_import;
mod zookeeper_migration;
mod zookeeper_peer;

/// The memory that a byte of input may cost, in addition to the base of its target.
const MEMORY_PER_BYTE: u64 = 256;

/// A fuzz target.
pub struct Target {
    /// The name of its file in `fuzz/fuzz_targets` and of its directory in `fuzz/seeds`.
    pub name: &'static str,
    check: fn(&[u8]),
    /// The memory that any input may cost, in bytes.
    memory_base: u64,
}

pub const CERTIFICATE_PATH: Target =
    Target { name: "certificate_path", check: certificate_path::check, memory_base: 64 << 10 };
pub const CHECKPOINT: Target = Target { name: "checkpoint", check: checkpoint::check, memory_base: 64 << 10 };
/// Compiling and matching a regular expression have a budget of 64 MiB.
pub const CONFIG_VALUE: Target =
    Target { name: "config_value", check: config_value::check, memory_base: 128 << 20 };
pub const COORDINATOR: Target =
    Target { name: "coordinator", check: coordinator::check, memory_base: 1 << 20 };
pub const INDEX_RECOVERY: Target =
    Target { name: "index_recovery", check: index_recovery::check, memory_base: 4 << 20 };
pub const JAAS: Target = Target { name: "jaas", check: jaas::check, memory_base: 64 << 10 };
pub const KEY_STORE: Target = Target { name: "key_store", check: key_store::check, memory_base: 64 << 10 };
pub const METADATA: Target = Target { name: "metadata", check: metadata::check, memory_base: 1 << 20 };
pub const PROPERTIES: Target = Target { name: "properties", check: properties::check, memory_base: 64 << 10 };
pub const RECORD_BATCH: Target =
    Target { name: "record_batch", check: record_batch::check, memory_base: 32 << 20 };
pub const RECORD_JSON: Target =
    Target { name: "record_json", check: record_json::check, memory_base: 64 << 10 };
pub const REQUEST: Target = Target { name: "request", check: request::check, memory_base: 1 << 20 };
pub const RESPONSE: Target = Target { name: "response", check: response::check, memory_base: 1 << 20 };
pub const SASL_CLIENT: Target =
    Target { name: "sasl_client", check: sasl_client::check, memory_base: 64 << 10 };
pub const SASL_SERVER: Target =
    Target { name: "sasl_server", check: sasl_server::check, memory_base: 64 << 10 };
/// Three schemas and one operation each have a budget of 4 MiB.
pub const SCHEMAS: Target = Target { name: "schemas", check: schemas::check, memory_base: 20 << 20 };
pub const SEGMENT_RECOVERY: Target =
    Target { name: "segment_recovery", check: segment_recovery::check, memory_base: 4 << 20 };
pub const STORED_RECORD: Target =
    Target { name: "stored_record", check: stored_record::check, memory_base: 1 << 20 };
/// An expression has at most 200,000 instructions, and a match remembers at most 8 MiB of choices.
pub const SUBSCRIPTION_REGEX: Target =
    Target { name: "subscription_regex", check: subscription_regex::check, memory_base: 64 << 20 };
/// A decompressed file of 16 KiB may have 16 values for each byte.
pub const TABLES: Target = Target { name: "tables", check: tables::check, memory_base: 32 << 20 };
pub const ZOOKEEPER: Target = Target { name: "zookeeper", check: zookeeper::check, memory_base: 1 << 20 };
pub const ZOOKEEPER_IMPORT: Target =
    Target { name: "zookeeper_import", check: zookeeper_import::check, memory_base: 1 << 20 };
pub const ZOOKEEPER_MIGRATION: Target =
    Target { name: "zookeeper_migration", check: zookeeper_migration::check, memory_base: 1 << 20 };
pub const ZOOKEEPER_PEER: Target =
    Target { name: "zookeeper_peer", check: zookeeper_peer::check, memory_base: 1 << 20 };

/// All targets, sorted by name.
pub const TARGETS: [Target; 24] = [
    CERTIFICATE_PATH,
    CHECKPOINT,
    CONFIG_VALUE,
    COORDINATOR,
    INDEX_RECOVERY,
    JAAS,
    KEY_STORE,
    METADATA,
    PROPERTIES,
    RECORD_BATCH,
    RECORD_JSON,
    REQUEST,
    RESPONSE,
    SASL_CLIENT,
    SASL_SERVER,
    SCHEMAS,
    SEGMENT_RECOVERY,
    STORED_RECORD,
    SUBSCRIPTION_REGEX,
    TABLES,
    ZOOKEEPER,
    ZOOKEEPER_IMPORT,
    ZOOKEEPER_MIGRATION,
    ZOOKEEPER_PEER,
];

impl Target {
    /// Runs the target's check, and panics if it fails or holds more memory than the input justifies.
    pub fn run(&self, input: &[u8]) {
        let peak = allocation_counter::measure(|| (self.check)(input)).bytes_max;
        let limit = self.memory_base + MEMORY_PER_BYTE * input.len() as u64;
        assert!(peak <= limit, "{} bytes of input took {peak} bytes of memory", input.len());
    }
}
