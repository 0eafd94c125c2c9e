//! Takes the frames of a connection through the stages of the request pipeline.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use ottla_protocol::{ApiKey, Decoder, Listener, PrivateKey, RequestKey, Str};
use ottla_transport::Received;
use tokio::time::Instant;

use super::interruptions::{Fate, closed_by_hook};
use super::{Session, is_limit};
use crate::api::pipeline::{self, Admission, Started};
use crate::api::{self, EncodedResponse, PendingProduce, Rejected, RequestContext, limits};
use crate::net::gate::Verdict;
use crate::quotas::Client;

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
            let (arrival, (context, mut body)) = ((frame.len(), read_at), self.parse(frame)?);
            let verdict = self.credentials.session.as_ref().map(|it| it.check(context.api_key, self.peer));
            if let Some(verdict) = verdict.filter(|verdict| *verdict != Verdict::Serve) {
                Box::pin(self.renew_session(verdict, context, body)).await?;
                continue;
            }
            let fate = match pipeline::intervene(self.listener, &context, &body) {
                None => Fate::Handle,
                Some(intervention) => Box::pin(self.intervene(intervention, &mut body)).await?,
            };
            if fate == Fate::Skip {
                continue;
            }
            // A function for one request would be a large future, which is copied for each.
            let admission = pipeline::admit(self.listener, &context, &body)?;
            match pipeline::start(
                self.listener,
                admission,
                context,
                body,
                &self.pending.completed,
                &self.meter,
            )? {
                Started::Pending(mut produce) => {
                    if self.turn.has_used_time(produce.began()) || produce.has_deferred() {
                        self.end_turn(&mut produce).await;
                    }
                    self.pipeline(produce, arrival);
                }
                Started::Alone(mut context, body) => {
                    self.serve_alone(admission, &mut context, body, arrival).await?
                }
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
    async fn serve_alone(
        &mut self,
        admission: Admission,
        context: &mut RequestContext,
        body: Decoder,
        (bytes, read_at): Arrival,
    ) -> io::Result<()> {
        if !self.pending.is_empty() {
            self.wait_for_pending().await?;
        }
        if context.api_key == ApiKey::BrokerHeartbeat && admission.is_allowed() {
            self.heartbeat_broker = api::heartbeat_sender(context, body.rest());
        }
        self.is_watch |=
            context.api_key == RequestKey::Private(PrivateKey::WatchBroker) && admission.is_allowed();
        self.has_share_fetched |= context.api_key == ApiKey::ShareFetch;
        let api = (context.api_key, context.api_version);
        let is_exempt =
            self.throttle.measures_time() && pipeline::is_from_node(self.listener, admission, context);
        let mut response = self.handle_request(admission, context, body).await?;
        if api.0 == RequestKey::Private(PrivateKey::CallerAddress)
            && let Some(caller) = self.meter.caller()
        {
            self.peer.set_ip(caller);
        }
        self.timing.handled(
            api,
            response.is_for_replica() || self.listener.kind == Listener::Controller,
            read_at,
        );
        if is_exempt || response.is_for_replica() {
            self.throttle.exempt();
        } else {
            let client = Client::new(&self.credentials.principal.name, self.client_id.as_ref());
            self.throttle.respond(client, api, bytes, &mut response);
        }
        if response.is_for_replica() {
            self.meter.set_replica();
        }
        // Neither replication nor looking at the load counts as load.
        if response.is_for_replica() || api.0 == RequestKey::Private(PrivateKey::Diagnose) {
            self.unsent.queue(&mut self.connection, response);
        } else {
            self.meter.received(bytes);
            self.queue(response);
        }
        // One read can yield thousands of requests that never wait.
        tokio::task::coop::consume_budget().await;
        Ok(())
    }

    /// Handles a request to completion, even if the peer disconnects. Earlier responses are still sent meanwhile, and
    /// the request is abandoned if the node needs their memory.
    ///
    /// A fetch may wait for a long time, so the connection keeps reading during it. A follower that sends another
    /// request gets its response immediately, and the fetch is abandoned if the peer disconnects.
    async fn handle_request(
        &mut self,
        admission: Admission,
        context: &mut RequestContext,
        body: Decoder,
    ) -> io::Result<EncodedResponse> {
        let Self { connection, unsent, listener, long_poll, meter, .. } = self;
        context.meter = Some(Arc::clone(meter));
        let mut reads_ahead = matches!(context.api_key.kafka(), Some(ApiKey::Fetch | ApiKey::ShareFetch));
        if reads_ahead {
            context.long_poll = Some(Arc::clone(long_poll));
        }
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
                if matches!(more, Ok(Received::Closed)) {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
                }
                long_poll.more_received.notify_one();
            }
            Poll::Pending
        })
        .await
    }

    fn parse(&mut self, frame: Bytes) -> Result<(RequestContext, Decoder), Rejected> {
        let mut body = Decoder::new(frame);
        let (api_key, header) = limits::decode_header(&mut body, self.peer)?;
        // Keep one copy of the client id instead of a slice that retains the frame.
        if self.client_id != header.client_id {
            self.client_id = header.client_id.as_deref().map(Str::from);
            self.listed
                .iter()
                .for_each(|listed| listed.rename(self.client_id.as_deref().unwrap_or_default()));
        }
        let context = RequestContext {
            api_key,
            api_version: header.request_api_version,
            correlation_id: header.correlation_id,
            client_id: self.client_id.clone(),
            peer: self.peer,
            connection_id: self.id,
            principal: Arc::clone(&self.credentials.principal),
            listener: Arc::clone(&self.listener_name),
            security_protocol: self.listener.security_protocol,
            is_forwarded: false,
            long_poll: None,
            meter: None,
        };
        Ok((context, body))
    }
}
