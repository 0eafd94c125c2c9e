//! `fetch.coalesce.ms`: a consumer that has just received a few records waits for the next tick, so that one response
//! carries the records of many appends.

use tokio::time::Instant;

use super::passes::Found;
use crate::api::context::RequestContext;
use crate::api::long_poll::Wait;
use crate::broker::context::ticks::Ticks;
use crate::broker::fetch_session::SessionFetch;

/// A consumer whose response has this many bytes is catching up, or gains nothing from a larger one.
const LARGE_RESPONSE_BYTES: usize = 64 << 10;

/// Pauses a fetch before its first pass, if its connection has received records since the last tick.
pub async fn pause(ticks: &Ticks, context: &RequestContext, session: &SessionFetch, wait: &mut Wait<'_>) {
    let tick = context.long_poll.as_ref().and_then(|it| it.next_tick.lock().take());
    if let Some(tick) = tick.filter(|tick| *tick > wait.now() && !session.adds_partitions) {
        wait.pause(ticks.wait(tick)).await;
    }
}

/// Notes a response, after which the connection's next fetch may pause.
#[inline(never)]
pub fn responded(ticks: &Ticks, context: &RequestContext, found: &Found<'_>, now: Instant) {
    let is_small = (1..LARGE_RESPONSE_BYTES).contains(&found.records_bytes) && !found.budget.is_cut;
    let may_pause = is_small && !context.client_id.as_deref().is_some_and(is_exempt);
    if let Some(long_poll) = context.long_poll.as_ref().filter(|_| may_pause) {
        *long_poll.next_tick.lock() = Some(ticks.after(now));
    }
}

/// Returns whether a client is a schema registry, whose writes wait for its reads, or a mirror.
pub fn is_exempt(client_id: &str) -> bool {
    let mirror = client_id.strip_prefix("mirror-").and_then(|rest| rest.rsplit_once("-broker-"));
    client_id == "ottla-registry" || mirror.is_some_and(|(_, node)| node.parse::<u32>().is_ok())
}
