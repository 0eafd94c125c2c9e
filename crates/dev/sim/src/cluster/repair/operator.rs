//! The requests that the run itself sends, above all those of the Scrub API.

use std::sync::{Arc, Mutex};

use ottla_protocol::api::scrub::{ACTION_RUN, ACTION_STATUS, ScrubRequest, ScrubResponse};

use super::history::{History, Session};
use crate::cluster::life::lock;
use crate::cluster::run::Run;

const POLL_MS_MAX: i64 = 200;

impl Run<'_, History> {
    /// Runs the simulation until a client task has ended, and returns its result.
    pub(super) fn perform<T: Send + 'static, F: Future<Output = Result<T, String>> + Send + 'static>(
        &mut self,
        what: &str,
        task: impl FnOnce(Session) -> F,
    ) -> Result<T, String> {
        let (result, task) = (Arc::new(Mutex::new(None)), task(self.session.fork()));
        let slot = result.clone();
        self.shared.lock().unsettled = None;
        self.world.clients.spawn(async move {
            let result = task.await;
            *lock(&slot) = Some(result);
        });
        self.wait(|_, state| {
            lock(&result)
                .is_none()
                .then(|| state.unsettled.clone().unwrap_or(format!("{what} has not ended")))
        })?;
        lock(&result).take().expect("the task has ended")
    }

    /// Scrubs brokers, and returns the status of each once nothing is pending there and it `is_final`.
    pub(super) fn scrub(
        &mut self,
        ids: Vec<i32>,
        is_final: fn(&ScrubResponse) -> bool,
    ) -> Result<Vec<ScrubResponse>, String> {
        self.world.note(format!("hosts {ids:?} are scrubbed"));
        self.perform("the request of a scrub", |mut session| async move {
            for id in &ids {
                while !request_scrub(&mut session, *id).await {
                    session.client.pause(POLL_MS_MAX).await;
                }
            }
            let (request, mut statuses) =
                (ScrubRequest { action: ACTION_STATUS, topics: None, ..Default::default() }, Vec::new());
            while let Some(id) = ids.get(statuses.len()) {
                match session.client.ask_private(*id, &request).await {
                    Some(it)
                        if (it.error_code, it.pending_replicas, it.offline_replicas) == (0, 0, 0)
                            && is_final(&it) =>
                    {
                        statuses.push(it)
                    }
                    status => {
                        session.state().unsettled =
                            Some(format!("the scrub of host {id} reports {status:?}"));
                        session.client.pause(POLL_MS_MAX).await;
                    }
                }
            }
            Ok(statuses)
        })
    }
}

/// Requests a pass of all replicas on a broker, and returns whether the broker has accepted that.
pub async fn request_scrub(session: &mut Session, id: i32) -> bool {
    let request = ScrubRequest { action: ACTION_RUN, topics: None, ..Default::default() };
    session.client.ask_private(id, &request).await.is_some_and(|it| it.error_code == 0)
}
