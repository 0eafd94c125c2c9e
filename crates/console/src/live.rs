//! Server-sent events. The data of each is a JSON string, so that no text in it can end the event.

use std::convert::Infallible;
use std::sync::Arc;

use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use futures_util::{Stream, StreamExt, stream};
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::failure::Failure;
use crate::session::Session;
use crate::visit::{Outcome, Reply, Visit};

/// The name of an event and its text.
pub type Message = (&'static str, String);

/// Sends a stream of events, for which it holds one of the `limit` permits of `places`.
pub fn send(
    places: &Arc<Semaphore>,
    limit: usize,
    messages: impl Stream<Item = Message> + Send + 'static,
) -> Outcome {
    let permit = places.clone().try_acquire_owned().map_err(|_| Failure::busy(limit, "live streams"))?;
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
    send(&visit.console.streams, limits.streams_max, samples.map(move |session| ("swap", render(&session))))
}
