//! A classic group becomes a consumer group and a classic group again, while its members keep consuming.
//!
//! The Java members commit with `sendOffsetsToTransaction`: one with a generation, and one with a member epoch.

use anyhow::{Context, Result, ensure};

use super::group::{Group, Library, Protocol};
use crate::transactions::feeder::{self, Feeder};
use crate::transactions::observer::Observer;

const NAME: &str = "migrating";
const PARTITIONS: usize = 6;

/// librdkafka prefers the range assignor.
pub fn eager(observer: &Observer) -> Result<()> {
    migrate(observer, "RangeAssignor", Library::Librdkafka)
}

/// franz-go has the cooperative sticky assignor by default.
pub fn cooperative(observer: &Observer) -> Result<()> {
    migrate(observer, "CooperativeStickyAssignor", Library::FranzGo)
}

/// The classic members are Java with this assignor, and the `other` library.
fn migrate(observer: &Observer, assignor: &str, other: Library) -> Result<()> {
    observer.create_topics(&[NAME], &[&[1][..]; PARTITIONS])?;
    let mut group = Group::new(observer.bootstrap(), NAME, NAME, PARTITIONS)?;
    group.commit_start()?;
    let feeder = Feeder::start(feeder::to_topic(observer, NAME, PARTITIONS, |number| number.to_string())?);
    let expect_type = |group: &Group, expected: &str| {
        group.await_stable()?;
        group.await_progress()?;
        let listed = observer.admin.list_groups()?;
        ensure!(listed.len() == 1 && listed[0].kind == expected, "expected a {expected} group: {listed:?}");
        Ok(())
    };

    let strategy = format!("partition.assignment.strategy=org.apache.kafka.clients.consumer.{assignor}");
    group.join("old", Library::Java, Protocol::Classic, &[&strategy, "transactional.id=old"])?;
    group.join("other", other, Protocol::Classic, &[])?;
    expect_type(&group, "classic").context("before the upgrade")?;

    group.join("new", Library::Java, Protocol::Consumer, &["transactional.id=new"])?;
    expect_type(&group, "consumer").context("after the upgrade")?;

    group.leave("other")?;
    group.join("other-2", other, Protocol::Classic, &[])?;
    expect_type(&group, "consumer").context("after a classic member's restart")?;

    group.leave("new")?;
    expect_type(&group, "classic").context("after the downgrade")?;

    group.audit(feeder.finish()?)?;
    for name in ["old", "other", "new", "other-2"] {
        ensure!(group.tally(name).lost == 0, "member {name} was fenced");
    }
    // Fails if no member has used a transaction.
    observer.await_no_open_transaction()
}
