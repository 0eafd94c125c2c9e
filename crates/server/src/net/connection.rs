//! The loop of one client connection: frames in, requests dispatched, answers out in order.
//!
//! Produce requests are pipelined: the next is dispatched while earlier ones wait for their acknowledgement, and
//! all that one receive brought enter their shards together. Every other request waits until the answers
//! before it are known, which is what a client sees from Apache Kafka too.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use ottla_model::{BrokerEpoch, NodeId};
use ottla_protocol::records::embedded::DefaultPrincipalData;
use ottla_protocol::{ApiKey, Decoder, RequestHeader, Str};
use ottla_transport::{Connection, Received};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::debug;

use super::stopping::Stopping;
use crate::api::pipeline::{self, Admission};
use crate::api::{
    self, EncodedResponse, Intervention, ListenerContext, PendingProduce, Rejected, RequestContext,
};

/// Produce requests of one connection whose answers are outstanding.
const PIPELINED_MAX: usize = 128;
/// Answers that may wait for a slow reader before no more of its requests are taken.
const OUTGOING_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// How often to look whether a large request comes in while others wait for the memory that is kept for it.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How long a connection that is to be closed may take to send the answers before.
const LAST_ANSWERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves one connection until the peer closes it, breaks the protocol, is idle for too long, or the node
/// stops.
pub async fn serve(
    connection: Connection,
    peer: SocketAddr,
    listener: Arc<ListenerContext>,
    idle_max: Duration,
    stopping: Arc<Stopping>,
) {
    let mut session = Session {
        connection,
        peer,
        listener,
        principal: api::anonymous(),
        client_id: None,
        heard: None,
        pending: VecDeque::new(),
        completed: Arc::new(Notify::new()),
        more_received: Arc::new(Notify::new()),
    };
    match session.run(idle_max, &stopping).await {
        Ok(()) => {}
        Err(error) => {
            // What was asked before the frame that broke the protocol is done, and answered.
            session.enter_shards(0);
            if error.kind() == io::ErrorKind::InvalidData {
                let _ = tokio::time::timeout(LAST_ANSWERS_TIMEOUT, session.finish()).await;
            }
            debug!(%peer, %error, "connection closed");
        }
    }
    if let Some((broker, epoch)) = session.heard {
        session.listener.node.controller().lost(broker, epoch);
    }
}

struct Session {
    connection: Connection,
    peer: SocketAddr,
    listener: Arc<ListenerContext>,
    /// Every listener is PLAINTEXT, so this is always `User:ANONYMOUS`.
    principal: Arc<DefaultPrincipalData>,
    /// The last client id seen; clients send the same one again and again.
    client_id: Option<Str>,
    /// The broker whose heartbeats come this way.
    heard: Option<(NodeId, BrokerEpoch)>,
    pending: VecDeque<PendingProduce>,
    /// Told when one of `pending` completes on another thread.
    completed: Arc<Notify>,
    /// Told when something comes behind a fetch that waits.
    more_received: Arc<Notify>,
}

/// What ended a wait.
enum Wake {
    Received(Received),
    Completed,
    Idle,
    Stopping,
}

fn closed_by_hook() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "closed on purpose")
}

impl Session {
    async fn run(&mut self, idle_max: Duration, stopping: &Stopping) -> io::Result<()> {
        let mut stop = pin!(stopping.begun());
        let mut hears_of_stop = false;
        // When the last wait began that something was received or sent before.
        let mut last_active = Instant::now();
        let mut is_active = false;
        let mut idle_check = pin!(tokio::time::sleep(idle_max));
        loop {
            self.take_frames().await?;
            if stopping.has_begun() {
                return self.finish().await;
            }
            let wake = {
                let completed = Arc::clone(&self.completed);
                let mut completed = pin!(completed.notified());
                poll_fn(|cx| {
                    // Send first: what the peer waits for goes before what it may send next.
                    let unsent = self.connection.outgoing().len();
                    if let Poll::Ready(result) = self.connection.poll_flush(cx) {
                        result?;
                    }
                    is_active |= self.connection.outgoing().len() < unsent;
                    if !self.pending.is_empty() && completed.as_mut().poll(cx).is_ready() {
                        return Poll::Ready(io::Result::Ok(Wake::Completed));
                    }
                    // Ready at once where frames were left for want of room.
                    if self.takes_more()
                        && let Poll::Ready(received) = self.connection.poll_receive(cx)
                    {
                        return Poll::Ready(Ok(Wake::Received(received?)));
                    }
                    if mem::take(&mut is_active) {
                        last_active = Instant::now();
                        let look = last_active + PROGRESS_INTERVAL;
                        if self.connection.is_in_large_frame() && idle_check.deadline() > look {
                            idle_check.as_mut().reset(look);
                        }
                    }
                    if idle_check.as_mut().poll(cx).is_ready() {
                        return Poll::Ready(Ok(Wake::Idle));
                    }
                    // Asked once: from then on the stop wakes this task, whatever it waits for.
                    if !mem::replace(&mut hears_of_stop, true) {
                        let _ = stop.as_mut().poll(cx);
                    }
                    if stopping.has_begun() {
                        return Poll::Ready(Ok(Wake::Stopping));
                    }
                    Poll::Pending
                })
                .await?
            };
            match wake {
                Wake::Received(Received::Closed) => {
                    // It may only have nothing more to ask. Who ends within a request has died.
                    if !self.connection.is_in_large_frame() {
                        let _ = tokio::time::timeout(idle_max, self.finish()).await;
                    }
                    return Ok(());
                }
                Wake::Received(Received::Bytes) => is_active = true,
                Wake::Completed | Wake::Stopping => {}
                Wake::Idle => {
                    if self.connection.holds_up_others() {
                        return Err(io::Error::new(
                            io::ErrorKind::TimedOut,
                            "others wait for a request to come in",
                        ));
                    }
                    let idle = last_active.elapsed();
                    if idle >= idle_max && self.pending.is_empty() {
                        debug!(peer = %self.peer, "closing a connection that was idle for {idle:?}");
                        return Ok(());
                    }
                    let mut rest = idle_max.saturating_sub(idle).max(Duration::from_millis(100));
                    if self.connection.is_in_large_frame() {
                        rest = rest.min(PROGRESS_INTERVAL);
                    }
                    idle_check.as_mut().reset(Instant::now() + rest);
                }
            }
        }
    }

    /// Whether the answers that are outstanding leave room for those of further requests.
    fn takes_more(&mut self) -> bool {
        self.pending.len() < PIPELINED_MAX && self.connection.outgoing().len() < OUTGOING_BYTES_MAX
    }

    /// Dispatches the whole frames that were received while there is room, and queues the answers that are ready.
    async fn take_frames(&mut self) -> io::Result<()> {
        self.answer_completed()?;
        let mut entered = self.pending.len();
        while self.takes_more()
            && let Some(frame) = self.connection.next_frame()?
        {
            let (context, mut body) = self.parse(frame)?;
            let mut lose_answer = false;
            if let Some(intervention) = pipeline::intervene(&self.listener, &context, &body) {
                self.enter_shards(entered);
                self.wait_for_pending().await?;
                entered = 0;
                match intervention {
                    Intervention::Delay(delay) => {
                        self.connection.flush().await?;
                        tokio::time::sleep(delay).await;
                    }
                    Intervention::Close => {
                        self.connection.flush().await?;
                        return Err(closed_by_hook());
                    }
                    Intervention::LoseAnswer => {
                        self.connection.flush().await?;
                        lose_answer = true;
                    }
                    Intervention::Replace(other) => body = Decoder::new(other),
                    Intervention::Answer(answer) => {
                        self.queue(EncodedResponse::from_bytes(answer));
                        continue;
                    }
                }
            }
            let admission = pipeline::admit(&self.listener, &context)?;
            if admission.is_pipelined() {
                let pending =
                    pipeline::start_produce(&self.listener, admission, context, body, &self.completed)?;
                self.pending.push_back(pending);
                if lose_answer {
                    self.enter_shards(entered);
                    self.wait_for_pending().await?;
                    return Err(closed_by_hook());
                }
                continue;
            }
            self.enter_shards(entered);
            self.wait_for_pending().await?;
            entered = 0;
            if context.api_key == ApiKey::BrokerHeartbeat && admission.is_allowed() {
                self.heard = api::heartbeat_sender(&context, body.rest());
            }
            let answer = self.answer(admission, context, body).await?;
            if lose_answer {
                return Err(closed_by_hook());
            }
            self.queue(answer);
        }
        // Under load other connections have something too: who is the first to come back writes it all at once.
        if self.pending.len() > entered + 1 {
            tokio::task::yield_now().await;
        }
        self.enter_shards(entered);
        self.answer_completed()
    }

    /// Handles a request to its end, also when the peer has gone meanwhile. What was queued before is not held up. A
    /// fetch may wait for long: what comes behind it is taken in meanwhile, a follower that has sent more is answered
    /// at once, and for a peer that has gone nobody waits.
    async fn answer(
        &mut self,
        admission: Admission,
        mut context: RequestContext,
        body: Decoder,
    ) -> io::Result<EncodedResponse> {
        let Self { connection, listener, more_received, .. } = self;
        let mut looks_behind = context.api_key == ApiKey::Fetch;
        if looks_behind {
            context.more_received = Some(Arc::clone(more_received));
        }
        let mut answering = pin!(pipeline::handle(listener, admission, context, body));
        poll_fn(|cx| {
            if let Poll::Ready(answer) = answering.as_mut().poll(cx) {
                return Poll::Ready(answer.map_err(io::Error::from));
            }
            // What fails here fails again when the answer is there.
            let _ = connection.poll_flush(cx);
            if looks_behind && let Poll::Ready(more) = connection.poll_more(cx) {
                looks_behind = false;
                if matches!(more, Ok(Received::Closed)) {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
                }
                more_received.notify_one();
            }
            Poll::Pending
        })
        .await
    }

    fn parse(&mut self, frame: Bytes) -> Result<(RequestContext, Decoder), Rejected> {
        let mut body = Decoder::new(frame);
        let (api_key, header) = RequestHeader::decode_frame(&mut body)?;
        // Keep one copy of the client id instead of a slice that holds on to the frame.
        if self.client_id != header.client_id {
            self.client_id = header.client_id.as_deref().map(Str::from);
        }
        let context = RequestContext {
            api_key,
            api_version: header.request_api_version,
            correlation_id: header.correlation_id,
            client_id: self.client_id.clone(),
            peer: self.peer,
            principal: Arc::clone(&self.principal),
            listener: Arc::clone(&self.listener.name),
            is_forwarded: false,
            more_received: None,
        };
        Ok((context, body))
    }

    /// Lets the shards do what the produce requests from `first` on pushed.
    fn enter_shards(&self, first: usize) {
        for pending in self.pending.iter().skip(first) {
            pending.enter_shards();
        }
    }

    /// Queues the answers of the oldest produce requests that are complete.
    fn answer_completed(&mut self) -> io::Result<()> {
        while let Some(pending) = self.pending.pop_front_if(|pending| pending.is_complete()) {
            if let Some(answer) = pipeline::finish_produce(pending)? {
                self.queue(answer);
            }
        }
        Ok(())
    }

    async fn wait_for_pending(&mut self) -> io::Result<()> {
        loop {
            self.answer_completed()?;
            if self.pending.is_empty() {
                return Ok(());
            }
            let completed = Arc::clone(&self.completed);
            let mut completed = pin!(completed.notified());
            poll_fn(|cx| {
                if let Poll::Ready(result) = self.connection.poll_flush(cx) {
                    result?;
                }
                completed.as_mut().poll(cx).map(io::Result::Ok)
            })
            .await?;
        }
    }

    fn queue(&mut self, answer: EncodedResponse) {
        answer.append_to(self.connection.outgoing());
    }

    /// The last that is done: what was taken is answered, then the connection ends.
    async fn finish(&mut self) -> io::Result<()> {
        self.wait_for_pending().await?;
        self.connection.flush().await
    }
}
