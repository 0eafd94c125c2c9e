//! A regex subscription and a static member, with the Java client and `group.protocol=consumer`.

use anyhow::{Result, ensure};

use super::group::{Group, Library, Protocol};
use crate::transactions::feeder::{self, Feeder};
use crate::transactions::observer::Observer;

/// A session timeout within which a JVM restarts.
pub const LONG_SESSION: &str = "group.consumer.session.timeout.ms=60000";

/// The member gets the topics whose whole name matches, also one that is created later.
pub fn regex(observer: &Observer) -> Result<()> {
    observer.create_topics(&["logs-1", "logs-1-copy", "old-logs-1"], &[&[1], &[1]])?;
    let feed = |topic, numbers| feeder::to_topic(observer, topic, 2, |number| number.to_string())?(numbers);
    feed("logs-1", 0..10)?;
    let mut group = Group::new(observer.bootstrap(), "regex", "logs-1", 2)?;
    group.join("java", Library::Java, Protocol::Consumer, &[r"subscription.regex=logs-\d+"])?;
    group.await_stable()?;

    observer.create_topics(&["logs-22"], &[&[1], &[1]])?;
    feed("logs-22", 10..20)?;
    group.expect_topic("logs-22", 2);
    group.await_stable()?;
    ensure!(group.revocations("java") == 0, "the new topic disturbed the old one: {:?}", group.tally("java"));
    group.audit(20)
}

/// A static member that restarts gets its partitions back without a rebalance.
pub fn static_member(observer: &Observer) -> Result<()> {
    const NAME: &str = "static";
    observer.create_topics(&[NAME], &[&[1][..]; 4])?;
    let mut group = Group::new(observer.bootstrap(), NAME, NAME, 4)?;
    let feeder = Feeder::start(feeder::to_topic(observer, NAME, 4, |number| number.to_string())?);
    group.join("dynamic", Library::Ottla, Protocol::Consumer, &[])?;
    group.join("static-1", Library::Java, Protocol::Consumer, &["group.instance.id=one"])?;
    let before = group.await_stable()?;
    group.await_progress()?;
    let revocations = group.revocations("dynamic");

    group.leave("static-1")?;
    group.join("static-2", Library::Java, Protocol::Consumer, &["group.instance.id=one"])?;
    let after = group.await_stable()?;
    group.await_progress()?;
    let (old, new) = (&before.members[1], &after.members[1]);
    ensure!(
        after.epoch == before.epoch && group.revocations("dynamic") == revocations,
        "the restart caused a rebalance from {before:?} to {after:?}"
    );
    ensure!(
        new.id != old.id && new.instance_id.as_deref() == Some("one") && new.partitions == old.partitions,
        "{new:?} has not replaced {old:?}"
    );
    group.audit(feeder.finish()?)
}
