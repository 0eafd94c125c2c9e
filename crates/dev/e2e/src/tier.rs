//! The two tiers in which black-box tests run, and what only the full tier provides.
//!
//! A test declares its [`Need`]s. The code that provides a need calls [`require`], so a test that forgets a declaration
//! fails in the standard tier, even on a machine that could run it.

use std::fmt;

use anyhow::{Result, ensure};

/// Something that only the full tier provides.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Need {
    /// A running Apache Kafka node.
    ApacheKafka,
    /// Root, for network namespaces and loop devices.
    Root,
    /// A client that compiles librdkafka, which takes minutes.
    LibrdkafkaBuild,
    /// An optimised node, for a test of its CPU time.
    ReleaseBuild,
    /// The jars of Kafka Streams and Kafka Connect, which are a large download.
    Frameworks,
    /// MIT Kerberos, and a build of Ottla with the feature `gssapi`.
    Kerberos,
    /// A Prometheus server, and promtool.
    Prometheus,
    /// The packages of `cargo xtask dist`, and the tools that read them.
    Packages,
    /// Chromium and its WebDriver server.
    Chromium,
    /// MinIO and Azurite.
    ObjectStores,
    /// Apache Iceberg's catalog, PyIceberg, DuckDB and Spark, which are a large download.
    Iceberg,
    /// A build of an earlier release, from the repository's history.
    EarlierRelease,
    /// More time than the standard tier can spare. No code requires it.
    Time,
}

impl fmt::Display for Need {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Need::ApacheKafka => "a live Apache Kafka",
            Need::Root => "root",
            Need::LibrdkafkaBuild => "a build of librdkafka",
            Need::ReleaseBuild => "a release build",
            Need::Frameworks => "Kafka Streams and Kafka Connect",
            Need::Kerberos => "Kerberos",
            Need::Prometheus => "Prometheus",
            Need::Packages => "the packages",
            Need::Chromium => "Chromium",
            Need::ObjectStores => "MinIO and Azurite",
            Need::Iceberg => "the readers of Iceberg tables",
            Need::EarlierRelease => "a build of an earlier release",
            Need::Time => "more time",
        })
    }
}

/// Returns whether this run belongs to the full tier, which `E2E_FULL=1` selects.
pub fn is_full() -> bool {
    std::env::var_os("E2E_FULL").is_some_and(|value| value == "1")
}

/// Fails unless this run belongs to the full tier.
pub fn require(need: Need) -> Result<()> {
    ensure!(
        is_full(),
        "this test needs {need}, which only the full tier provides: declare that in tests/it/needs.rs"
    );
    Ok(())
}
