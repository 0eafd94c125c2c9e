//! The schedule of the scrub.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_protocol::api::scrub::{ACTION_STATUS, ScrubRequest};
use ottla_runtime::clock;

use crate::cluster::within;
use crate::cluster_apis::AdjustableClock;
use crate::node::TestNode;
use crate::tiering_state::send;

const YEAR_MS: i64 = 365 * 86_400_000;

#[tokio::test]
async fn passes_continue_after_a_clock_that_was_ahead_is_corrected() {
    let (wall, half_a_year_ahead) = (Arc::new(AdjustableClock(YEAR_MS.into())), clock::now() + YEAR_MS / 2);
    clock::set_for_thread(Some(wall.clone()));
    let node = TestNode::start("log.scrub.interval.ms=1\n").await;
    let mut client = node.client().await;
    let status = ScrubRequest { action: ACTION_STATUS, topics: None, force: false, confirmed: vec![] };
    let mut last_pass = async || send(&mut client, &status).await.directories[0].oldest_pass_ms;
    within(async { while last_pass().await < half_a_year_ahead.0 {} }).await;

    wall.0.store(0, Ordering::Relaxed);
    within(async { while last_pass().await >= half_a_year_ahead.0 {} }).await;
    node.running.stop().await;
    clock::set_for_thread(None);
}
