//! The task that takes a session's samples, and the charts' access to them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join;
use ottla_admin::utc::Timestamp;
use tokio::time::sleep;

use crate::console::Console;
use crate::history::sample::{Sample, Subject};
use crate::session::Session;
use crate::ui::chart::Point;

/// The pause after a sample for each partition and each group, so that large clusters are sampled less often.
const PAUSE_PER_ITEM: Duration = Duration::from_millis(1);

const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Returns the points of a series for a chart.
pub fn points(session: &Session, subject: Subject) -> Vec<Point> {
    let mut points = Vec::new();
    session.history.send_if_modified(|history| {
        points = history.view(subject);
        false
    });
    points
}

/// Starts the task that samples for a session until it ends, unless it is already running.
pub fn start_sampling(console: &Arc<Console>, session: &Arc<Session>) {
    if session.is_sampling.swap(true, Ordering::Relaxed) {
        return;
    }
    let (console, session) = (console.clone(), session.clone());
    tokio::spawn(async move {
        let (interval, mut before) = (console.config.limits.sample_interval, None);
        while !session.has_ended() {
            let permit = console.sampling.acquire().await;
            let is_first = before.is_none();
            before = sample(&session, before).await;
            drop(permit);
            let items = before.as_ref().map_or(0, |sample| sample.items() as u32);
            let pause = (PAUSE_PER_ITEM * items).min(PAUSE_MAX).max(interval);
            // The second sample yields the first rates.
            sleep(if is_first && before.is_some() { pause / 5 } else { pause }).await;
        }
    });
}

async fn sample(session: &Session, before: Option<Sample>) -> Option<Sample> {
    let checked = session.check_health().await;
    let (time_ms, admin) = (Timestamp::now().0, &session.admin);
    let now = match &checked {
        Ok(health) => {
            let (timeout, internal) =
                (session.detail_timeout(), session.internal_topics(&health.metadata).await);
            Some(
                join(Sample::take(admin, internal, timeout), session.load.prepare(admin, health, timeout))
                    .await
                    .0,
            )
        }
        Err(_) => None,
    };
    let values = now.as_ref().map(|now| now.values(before.as_ref())).unwrap_or_default();
    session.history.send_modify(|history| {
        history.record(time_ms, values);
        history.health = Some(checked);
    });
    now
}
