//! Counts the entries of an offloaded request, and admits it within the memory budgets of its listener.
//!
//! A large request waits until it can be charged for its decoded form, and until the unsent responses leave room. A
//! small one waits only briefly, so that clients that do not read cannot keep metadata from the others.

use std::any::Any;
use std::time::Duration;

use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::share_fetch::ShareFetchRequest;
use ottla_protocol::{DecodeErrorKind, Decoder};
use ottla_transport::Budget;
use tokio::time::{sleep, timeout};

use super::context::RequestContext;
use super::implied;
use super::limits::{self, INLINE_ENTRIES_MAX, Limits};
use super::listener::ListenerContext;
use super::response::{EncodedResponse, OverLimit, Rejected};
use crate::roles::Capacity;

/// The estimated memory for one entry: its decoded form, the handler's tables and its part of the response.
const ENTRY_BYTES: usize = 512;
/// The time for which a small request waits for room among the unsent responses.
const SMALL_REQUEST_WAIT: Duration = Duration::from_millis(500);
/// A response below this size is never rejected for lack of memory.
const SMALL_RESPONSE_BYTES: usize = 256 * 1024;
/// The time for which a waiting request, such as a long poll, may keep its charge while other requests need it.
const HOLD_TIME_MAX: Duration = Duration::from_secs(10);

/// Returns the entries that a request is charged for, and leaves `body` at its start.
///
/// The request is decoded and dropped, so that it holds only its frame while it waits for memory.
pub fn measure(
    listener: &ListenerContext,
    context: &RequestContext,
    limits: &Limits,
    body: &mut Decoder,
) -> Result<usize, Rejected> {
    // With little memory, the budget lowers the limit.
    let affordable = 2 * listener.capacity().decoded.capacity_bytes() as usize / ENTRY_BYTES;
    let limit = limits.entries_max.min(affordable);
    let start = body.position();
    body.limit_entries(limit);
    let request = match context.api_key.request_schema().decode(body, context.api_version) {
        Err(error) if error.kind() == DecodeErrorKind::TooManyElements => {
            return Err(OverLimit::Entries { count: body.entries(), limit }.into());
        }
        decoded => decoded?,
    };
    let count = body.entries().saturating_add(implied::extra_entries(&request));
    if count > limit {
        return Err(OverLimit::Entries { count, limit }.into());
    }
    body.rewind(start);
    let fetch = request.downcast_ref::<FetchRequest>().map(|fetch| fetch as &dyn Any);
    let fetch = fetch.or(request.downcast_ref::<ShareFetchRequest>().map(|fetch| fetch as &dyn Any));
    Ok(count + fetch.map_or(0, |fetch| implied::session_entries(listener, fetch)))
}

/// Runs `handling`, which decodes and handles a request of this many entries, once the budgets allow it.
pub async fn within_budgets(
    capacity: &Capacity,
    context: &RequestContext,
    entries: usize,
    handling: impl Future<Output = Result<EncodedResponse, Rejected>>,
) -> Result<EncodedResponse, Rejected> {
    let Capacity { decoded, responses, .. } = capacity;
    let response = if entries > INLINE_ENTRIES_MAX {
        let _charge = decoded.charge(entries * ENTRY_BYTES).await;
        tokio::select! {
            biased;
            response = async { responses.charge(0).await; handling.await } => response?,
            () = held_too_long(decoded) => {
                return limits::reject(context, OverLimit::HeldMemory { entries, time: HOLD_TIME_MAX });
            }
        }
    } else {
        if responses.is_exhausted() {
            let _ = timeout(SMALL_REQUEST_WAIT, responses.charge(0)).await;
        }
        handling.await?
    };
    // Requests that run at the same time all find room, so the unsent responses need a second, hard bound.
    let (bytes, unsent, limit) =
        (response.memory_bytes(), responses.used_bytes(), 2 * responses.capacity_bytes());
    if bytes >= SMALL_RESPONSE_BYTES && unsent >= limit {
        let over = OverLimit::UnsentResponses { bytes, unsent, limit };
        limits::warn_of(context, &over);
        return Err(over.into());
    }
    Ok(response)
}

async fn held_too_long(budget: &Budget) {
    loop {
        sleep(HOLD_TIME_MAX).await;
        if budget.is_waited_for() {
            return;
        }
    }
}
