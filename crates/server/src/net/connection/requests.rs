//! Takes the frames of a connection through the stages of the request pipeline.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;

use ottla_protocol::{ApiKey, Decoder, Listener, PrivateKey, RequestKey, Str};
use ottla_transport::Received;
use tokio::time::Instant;

use super::interruptions::{Fate, closed_by_hook};
use super::{Session, is_limit};
use crate::api::pipeline::{self, Admission, Started};
use crate::api::{self, EncodedResponse, PendingProduce, Rejected, RequestContext, limits};
use crate::net::gate::Verdict;

/// The size of a request, and the time at which it was read if the node has metrics.
type Arrival = (usize, Option<Instant>);

impl<'a> Session<'a> {
    /// Dispatches the complete frames in the buffer while there is room, and queues the responses that are ready.
    pub(super) async fn take_frames(&mut self) -> io::Result<()> {
        self.queue_completed()?;
        self.turn.reset_time();
        let mut read_at = None;
        while self.takes_more()
            && let Some(frame) = self.connection.next_frame()?
        {
            // Consecutive produce requests from one read share a reading of the clock.
            read_at = read_at.filter(|_| !self.pending.is_empty()).or_else(|| self.timing.now());
            self.turn.count(frame.len() as u64);
            let (arrival, mut body) = ((frame.len(), read_at), Decoder::new(frame));
            self.read_header(&mut body)?;
            let RequestContext { api_key, peer, .. } = self.context;
            let verdict = self.credentials.session.as_ref().map(|it| it.check(api_key, peer));
            if let Some(verdict) = verdict.filter(|verdict| *verdict != Verdict::Serve) {
                Box::pin(self.renew_session(verdict, body)).await?;
                continue;
            }
            let fate = match pipeline::intervene(self.listener, &self.context, &body) {
                None => Fate::Handle,
                Some(intervention) => Box::pin(self.intervene(intervention, &mut body)).await?,
            };
            if fate == Fate::Skip {
                continue;
            }
            // A function for one request would be a large future, which is copied for each.
            let admission = pipeline::admit(self.listener, &self.context, &body)?;
            match pipeline::start(self.listener, admission, &self.context, body, &self.pending.completed)? {
                Started::Pending(mut produce) => {
                    if self.turn.has_used_time(produce.began()) || produce.has_deferred() {
                        self.end_turn(&mut produce).await;
                    }
                    self.pipeline(produce, arrival);
                }
                Started::Alone(body) => self.serve_alone(admission, body, arrival).await?,
            }
            if fate == Fate::HandleAndClose {
                self.wait_for_pending().await?;
                return Err(closed_by_hook());
            }
        }
        // Under load, other connections have batches too. Yield, so that the first task to resume writes them together.
        if self.pending.unwritten() > 1 {
            tokio::task::yield_now().await;
        }
        self.pending.enter_shards();
        self.queue_completed()
    }

    /// Writes the earlier requests, and lets other tasks run before `produce` joins them.
    async fn end_turn(&mut self, produce: &mut PendingProduce<'a>) {
        self.pending.enter_shards();
        self.turn.reset_time();
        match produce.has_deferred() {
            true => Box::pin(pipeline::continue_produce(self.listener, produce)).await,
            false => tokio::task::yield_now().await,
        }
    }

    /// Adds a produce request to those that wait for their acknowledgements.
    fn pipeline(&mut self, mut produce: Box<PendingProduce<'a>>, (bytes, read_at): Arrival) {
        produce.throttle_time_ms = self.throttle.produce(produce.context().client(), bytes);
        self.meter.received(bytes);
        self.pending.push(produce, read_at);
    }

    /// Handles a request after all earlier ones, and queues its response.
    ///
    /// The request is completed even if the peer disconnects. Earlier responses are still sent meanwhile, and it is
    /// abandoned if the node needs their memory.
    ///
    /// A fetch may wait for a long time, so the connection keeps reading during it. A follower that sends another
    /// request gets its response immediately, and the fetch is abandoned if the peer disconnects. Another request also
    /// ends the wait of a Metadata request.
    async fn serve_alone(&mut self, admission: Admission, body: Decoder, arrival: Arrival) -> io::Result<()> {
        if !self.pending.is_empty() {
            self.wait_for_pending().await?;
        }
        let Self { connection, unsent, listener, context, .. } = self;
        let key = context.api_key;
        if key == ApiKey::BrokerHeartbeat && admission.is_allowed() {
            self.heartbeat_broker = api::heartbeat_sender(context, body.rest());
        }
        self.is_watch |= key == RequestKey::Private(PrivateKey::WatchBroker) && admission.is_allowed();
        self.has_share_fetched |= key == ApiKey::ShareFetch;
        let is_exempt = self.throttle.measures_time() && pipeline::is_from_node(listener, admission, context);
        let mut reads_ahead =
            matches!(key.kafka(), Some(ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::Metadata));
        let response = {
            // In a function of its own, this large future would be copied twice.
            let mut handling = pin!(pipeline::handle(listener, admission, context, body));
            poll_fn(|cx| {
                if let Poll::Ready(response) = handling.as_mut().poll(cx) {
                    return Poll::Ready(response.map_err(io::Error::from));
                }
                // Ignore other errors here. They recur when the response is sent.
                if let Poll::Ready(Err(error)) = unsent.poll_send(connection, cx)
                    && error.get_ref().is_some_and(is_limit)
                {
                    return Poll::Ready(Err(error));
                }
                if reads_ahead && let Poll::Ready(more) = connection.poll_more(cx) {
                    reads_ahead = false;
                    if matches!(more, Ok(Received::Closed)) && key != ApiKey::Metadata {
                        return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
                    }
                    context.long_poll.iter().for_each(|it| it.more_received.notify_one());
                }
                Poll::Pending
            })
            .await?
        };
        self.respond(response, is_exempt, arrival);
        // One read can yield thousands of requests that never wait.
        tokio::task::coop::consume_budget().await;
        Ok(())
    }

    /// Charges the latest request to the metrics and the quotas, and queues its response.
    fn respond(&mut self, mut response: EncodedResponse, is_exempt: bool, (bytes, read_at): Arrival) {
        let (key, is_for_replica) = (self.context.api_key, response.is_for_replica());
        let api = (key, self.context.api_version);
        if key == RequestKey::Private(PrivateKey::CallerAddress)
            && let Some(caller) = self.meter.caller()
        {
            self.context.peer.set_ip(caller);
        }
        self.timing.handled(api, is_for_replica || self.listener.kind == Listener::Controller, read_at);
        if is_exempt || is_for_replica {
            self.throttle.exempt();
        } else {
            self.throttle.respond(self.context.client(), api, bytes, &mut response);
        }
        if is_for_replica {
            self.meter.set_replica();
        }
        // Neither replication nor looking at the load counts as load.
        if is_for_replica || key == RequestKey::Private(PrivateKey::Diagnose) {
            self.unsent.queue(&mut self.connection, response);
        } else {
            self.meter.received(bytes);
            self.queue(response);
        }
    }

    /// Reads the header of a request into the context.
    fn read_header(&mut self, frame: &mut Decoder) -> Result<(), Rejected> {
        let context = &mut self.context;
        let (key, header) = limits::decode_header(frame, context.peer)?;
        (context.api_key, context.api_version) = (key, header.request_api_version);
        context.correlation_id = header.correlation_id;
        // Keep one copy of the client id instead of a slice that retains the frame.
        if context.client_id != header.client_id {
            context.client_id = header.client_id.as_deref().map(Str::from);
            self.listed
                .iter()
                .for_each(|listed| listed.rename(context.client_id.as_deref().unwrap_or_default()));
        }
        Ok(())
    }
}
