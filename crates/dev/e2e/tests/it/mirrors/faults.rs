//! Kills on both sides of a mirror, the loss of the source, and an unclean election there.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use ottla_e2e::node::{CLUSTER_ID, Node, Roles};

use super::migration::resume;
use super::site::{Nodes, Records, Site, UNCOMMITTED, eventually};

const MIRROR: &str = "standby";

/// Kills every node of both clusters under load, then the whole source, and finally mirrors back to it.
pub fn kills_and_failover() -> Result<()> {
    let mut source = Nodes::start(CLUSTER_ID, &[Roles::Combined; 3], "")?;
    let mut destination = Nodes::destination(3, "")?;
    let (old, new) = (source.site()?, destination.site()?);
    let outcome = (|| {
        old.ottla("topics create orders -p 3")?;
        new.create_mirror(MIRROR, &old, &[])?;
        new.ottla(&format!("mirrors start {MIRROR} orders.*"))?;
        let mut orders = under_load(&old, |await_progress| {
            for index in 0..3 {
                // The sync loop runs on the broker with the lowest id, so the first topic needs its successor.
                destination.0[index].kill()?;
                let topic = format!("orders-{index}");
                old.ottla(&format!("topics create {topic} -p 1"))?;
                old.java(&format!("send {topic} 3 none"))?;
                source.0[index].kill()?;
                await_progress()?;
                destination.launch()?;
                new.await_equal(&old, &topic)?;
                source.launch()?;
                source.await_in_sync()?;
                destination.await_in_sync()?;
                await_progress()?;
            }
            Ok(())
        })?;
        new.await_equal(&old, "orders")?;
        // The group commits with the source's leader epochs, which the kills have raised.
        let mut consumed = Records::new();
        resume(&old, &orders, &mut consumed)?;
        orders.extend(old.write_round("orders", "lz4")?);
        old.java("send orders 2 none orders-writer open")?;
        new.await_equal(&old, "orders")?;
        eventually(|| {
            let [theirs, ours] = [&old, &new].map(committed_offsets);
            ensure!(theirs? == ours?, "the group's offsets have not been copied");
            Ok(())
        })?;

        // The source commits more, and is lost before the mirror has copied that.
        new.ottla(&format!("mirrors pause {MIRROR}"))?;
        new.await_rows(MIRROR, "orders", |row| row["state"] == "PAUSED")?;
        old.write_round("orders", "none")?;
        source.0.iter_mut().try_for_each(Node::kill)?;
        new.ottla(&format!("mirrors resume {MIRROR}"))?;
        new.await_rows(MIRROR, "orders", |row| row["state"] == "MIRRORING" && row["lag"].is_null())?;
        new.ottla(&format!("mirrors stop {MIRROR} --force --yes"))?;
        orders.extend(new.write_round("orders", "none")?);
        resume(&new, &orders, &mut consumed)?;

        source.launch()?;
        source.await_in_sync()?;
        old.create_mirror("way-back", &new, &[])?;
        old.ottla("mirrors start way-back orders --truncate --yes")?;
        orders.extend(new.write_round("orders", "zstd")?);
        old.await_equal(&new, "orders")?;
        old.ottla("mirrors stop way-back --yes")?;
        orders.extend(old.write_round("orders", "none")?);
        resume(&old, &orders, &mut consumed)
    })();
    destination.explained(source.explained(outcome))
}

/// Returns the offsets that the group `billing` has committed, as the rows that the command prints for them.
fn committed_offsets(site: &Site) -> Result<Vec<String>> {
    let printed = site.ottla("groups describe billing")?;
    let rows = printed.lines().map(|line| line.split_whitespace().take(3).collect::<Vec<_>>().join(" "));
    let rows: Vec<String> = rows.filter(|row| row.starts_with("orders ")).collect();
    ensure!(rows.len() == 3, "the group has no offset for some partitions:\n{printed}");
    Ok(rows)
}

/// Writes to `orders` while `script` runs, and returns the committed records. The script receives a function that waits
/// for more writes.
fn under_load(site: &Site, script: impl FnOnce(&dyn Fn() -> Result<()>) -> Result<()>) -> Result<Records> {
    let (is_done, rounds, committed) =
        (AtomicBool::new(false), AtomicUsize::new(0), Mutex::new(Records::new()));
    thread::scope(|scope| {
        let load = scope.spawn(|| -> Result<()> {
            while !is_done.load(Ordering::Relaxed) {
                let round = site.write_round("orders", "lz4")?;
                committed.lock().expect("records lock").extend(round);
                rounds.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
        let outcome = script(&|| {
            let before = rounds.load(Ordering::Relaxed);
            eventually(|| {
                (rounds.load(Ordering::Relaxed) > before + 1).then_some(()).context("the load is stuck")
            })
        });
        is_done.store(true, Ordering::Relaxed);
        load.join().map_err(|_| anyhow!("the load has panicked"))?.and(outcome)
    })?;
    Ok(committed.into_inner().expect("records lock"))
}

/// The source loses records that the mirror has copied, and writes others at their offsets.
pub fn unclean_election() -> Result<()> {
    let mut source = Nodes::start(CLUSTER_ID, &[Roles::Combined, Roles::Broker, Roles::Broker], "")?;
    let mut destination = Nodes::destination(1, "")?;
    let (old, new) = (Site::new(&source.0[0].bootstrap(), &[])?, destination.site()?);
    let outcome = (|| {
        old.ottla("topics create orders --assignment 2:3")?;
        old.java("send orders 5 none")?;
        source.await_in_sync()?;
        source.0[2].stop()?;
        old.java("send orders 5 none")?;
        new.create_mirror(MIRROR, &old, &[])?;
        new.ottla(&format!("mirrors start {MIRROR} orders"))?;
        new.await_equal(&old, "orders")?;
        let copied = new.dump("orders", UNCOMMITTED)?;

        source.0[1].kill()?;
        source.0[2].launch()?;
        eventually(|| old.prints("elect unclean orders --yes", "elected"))?;
        // The source is shorter at first. After the restart, only its records differ.
        for count in [2, 9] {
            old.java(&format!("send orders {count} none"))?;
            destination.launch()?;
            new.await_rows(MIRROR, "orders", |row| row["state"] == "FAILED" && row["error"].is_string())?;
            new.prints(&format!("mirrors describe {MIRROR} --failed"), "orders")?;
            ensure!(new.dump("orders", UNCOMMITTED)? == copied, "the failed partition has changed");
            destination.0[0].kill()?;
        }
        destination.launch()?;
        new.await_rows(MIRROR, "orders", |row| row["state"] == "FAILED")?;
        ensure!(new.ottla(&format!("mirrors recover {MIRROR}")).is_err(), "recover needs no confirmation");
        ensure!(
            new.dump("orders", UNCOMMITTED)? == copied,
            "the partition has changed without a confirmation"
        );
        new.ottla(&format!("mirrors recover {MIRROR} --yes"))?;
        new.await_equal(&old, "orders")?;
        new.await_rows(MIRROR, "orders", |row| row["state"] == "MIRRORING" && row["lag"] == 0)
    })();
    destination.explained(source.explained(outcome))
}
