//! Server-sent events. The data of each is a JSON string, so that no text in it can end the event.

use std::convert::Infallible;
use std::future::ready;

use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use futures_util::{Stream, StreamExt, stream};
use ottla_http::FairQueue;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::failure::Failure;
use crate::session::Session;
use crate::visit::{Outcome, Reply, Visit};

/// The name of an event and its text.
pub type Message = (&'static str, String);

/// Sends a stream of events, for which it holds one of `places`.
pub fn send(
    visit: &Visit,
    places: &FairQueue,
    messages: impl Stream<Item = Message> + Send + 'static,
) -> Outcome {
    let busy = || Failure::busy(places.usage().1, "live streams");
    let permit = places.try_acquire_many(&visit.party(), 1).ok_or_else(busy)?;
    // The first ACL with a host ends the stream, because its client does not present the visitor's address.
    let (addresses, address) = (visit.console.config.addresses.clone(), visit.address);
    let presented = visit.session().address;
    let messages = messages.take_while(move |_| ready(addresses.origin(address).address() == presented));
    let events = messages.map(move |(name, text)| {
        let _held = &permit;
        Ok::<_, Infallible>(Event::default().event(name).data(Value::from(text).to_string()))
    });
    // The header keeps nginx from buffering the stream.
    Ok(Reply::Other(([("x-accel-buffering", "no")], Sse::new(events)).into_response()))
}

/// Sends the HTML from `render` after each sample. The browser replaces the elements that have the same ids.
pub fn updates(visit: &Visit, render: impl Fn(&Session) -> String + Send + 'static) -> Outcome {
    let (session, limits) = (visit.session().clone(), &visit.console.config.limits);
    let end = Instant::now() + limits.stream_lifetime;
    let samples =
        stream::unfold((session.history.subscribe(), session), move |(mut changes, session)| async move {
            timeout_at(end, changes.changed()).await.ok()?.ok()?;
            (!session.has_ended()).then(|| (session.clone(), (changes, session)))
        });
    send(visit, &visit.console.streams, samples.map(move |session| ("swap", render(&session))))
}
