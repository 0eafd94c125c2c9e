//! A restore from a store that fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_model::{NodeId, Offset};
use ottla_restore::{Contents, Error, Plan, RetryingStore, Source};
use ottla_store::{Fault, Outcome};
use tokio::time::Instant;

use crate::bucket::{Bucket, CLUSTER, PREFIX, error_of, partition, running};

/// Ends the calls whose key has this suffix with `outcome`, for the next `seconds`.
fn fail(bucket: &Bucket, suffix: &'static str, outcome: Outcome, seconds: u64) {
    let end = Instant::now() + Duration::from_secs(seconds);
    bucket.0.set_faults(move |_, key| match key.ends_with(suffix) && Instant::now() < end {
        true => Fault { outcome, ..Fault::default() },
        false => Fault::default(),
    });
}

async fn source(bucket: &Bucket, reports: &Arc<AtomicUsize>) -> Result<Source, Error> {
    let reports = reports.clone();
    let store = RetryingStore::new(bucket.0.clone(), move |_, _| {
        reports.fetch_add(1, Ordering::Relaxed);
    });
    Source::find(Arc::new(store), PREFIX, None).await
}

/// Plans a restore while calls fail. Returns the result, the seconds that it took and the number of reports.
async fn plan(suffix: &'static str, outcome: Outcome, seconds: u64) -> (Result<Plan, Error>, u64, usize) {
    let (bucket, reports, began) = (Bucket::new([]), Arc::default(), Instant::now());
    bucket.segment(("orders", 0), 0..10, &[]);
    bucket.segment(("orders", 0), 10..20, &[]);
    fail(&bucket, suffix, outcome, seconds);
    let plan = async {
        Plan::new(&Contents::read(&source(&bucket, &reports).await?, &|_| true).await?, &[NodeId(1)])
    };
    (plan.await, began.elapsed().as_secs(), reports.load(Ordering::Relaxed))
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_read_outlasts_an_outage_of_minutes() {
    for suffix in ["-00000000000000000000", PREFIX, ".rsm-manifest", ".indexes"] {
        let (plan, seconds, reports) = plan(suffix, Outcome::Fail, 240).await;
        assert_eq!(partition(&plan.unwrap(), "orders-0").end, Offset(20), "{suffix}");
        assert!(
            (240..=250).contains(&seconds) && (10..=17).contains(&reports),
            "{suffix} {seconds} {reports}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn restore_gives_up_at_once_if_denied_and_early_if_the_store_never_responded() {
    for (suffix, outcome, expected) in
        [(".rsm-manifest", Outcome::Deny, 0), ("", Outcome::Fail, 20), (".rsm-manifest", Outcome::Fail, 300)]
    {
        let (plan, seconds, _) = plan(suffix, outcome, 3600).await;
        assert!(error_of(plan).contains("injected"));
        assert_eq!(seconds, expected, "{suffix} {outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn outage_does_not_count_as_a_time_without_heartbeats() {
    let bucket = Bucket::new([]);
    bucket.beat(CLUSTER, running(7), 1);
    let (source, began) = (source(&bucket, &Arc::default()).await.unwrap(), Instant::now());
    fail(&bucket, "", Outcome::Fail, 60);
    source.watch().await.unwrap();
    assert!(began.elapsed() >= Duration::from_secs(80), "{:?}", began.elapsed());
}
