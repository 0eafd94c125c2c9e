//! Receives the bodies of requests, within the limits that the connections of a listener share.
//!
//! A body needs a place only once it has grown large, and is charged with its real size when it is complete.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use ottla_transport::{FairSemaphore, Holder};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::fair_queue::{FairQueue, Place};
use crate::limits::Limits;

/// A body up to this size, such as that of a login form, never waits.
const SMALL_BYTES_MAX: usize = 16 << 10;
/// A large body gives way to a waiting one unless it grows by [`PROGRESS_BYTES`] within this time.
const PROTECTION: Duration = Duration::from_secs(3);
const PROGRESS_BYTES: usize = 64 << 10;

/// The status and the text of the response to a body that is not accepted.
pub(crate) type Rejection = (StatusCode, String);

/// The bodies of one listener.
pub(crate) struct Bodies {
    limits: Limits,
    /// The large bodies that are being received.
    uploads: FairSemaphore,
    /// The bytes of the large bodies that are being handled.
    bytes: Arc<FairQueue>,
}

/// The memory that a request's body is charged with. The charge ends with the response.
#[derive(Clone, Debug, Default)]
pub struct BodyCharge(Option<Arc<Mutex<Option<Place>>>>);

impl BodyCharge {
    /// Ends the charge, for a handler that has dropped the body and keeps nothing of it.
    pub fn release(&self) {
        if let Some(place) = &self.0 {
            place.lock().take();
        }
    }
}

impl Bodies {
    pub fn new(limits: Limits, bytes: Arc<FairQueue>) -> Self {
        let uploads = (limits.bodies_bytes_max as usize / limits.body_bytes_max.max(1)).max(1);
        Self { limits, uploads: FairSemaphore::new(uploads), bytes }
    }

    /// Returns a complete body with its charge.
    pub async fn receive(&self, body: Incoming, holder: &Holder) -> Result<(Bytes, BodyCharge), Rejection> {
        let Limits { body_bytes_max, transfer_timeout, accepts_chunks, .. } = self.limits;
        match body.size_hint().exact() {
            None if !accepts_chunks => {
                Err((StatusCode::LENGTH_REQUIRED, "a request body needs a Content-Length".to_owned()))
            }
            Some(length) if length > body_bytes_max as u64 => {
                let cause = format!("the request body has {length} bytes; the limit is {body_bytes_max}");
                Err((StatusCode::PAYLOAD_TOO_LARGE, cause))
            }
            _ => timeout(transfer_timeout, self.read(body, holder)).await.unwrap_or_else(|_| {
                Err((StatusCode::REQUEST_TIMEOUT, "the request body did not arrive in time".to_owned()))
            }),
        }
    }

    async fn read(&self, mut body: Incoming, holder: &Holder) -> Result<(Bytes, BodyCharge), Rejection> {
        let (bytes_max, announced) = (self.limits.body_bytes_max, body.size_hint().lower() as usize);
        let (mut bytes, mut upload, mut renew_at) = (Vec::new(), None, 0);
        while let Some(frame) = body.frame().await {
            let incomplete = |_| (StatusCode::BAD_REQUEST, "the request body is incomplete".to_owned());
            let data = frame.map_err(incomplete)?.into_data().unwrap_or_default();
            let length = bytes.len() + data.len();
            if length > bytes_max {
                let cause = format!("the request body exceeds the limit of {bytes_max} bytes");
                return Err((StatusCode::PAYLOAD_TOO_LARGE, cause));
            }
            if length > SMALL_BYTES_MAX && upload.is_none() {
                upload = Some(self.uploads.acquire(holder).await);
                bytes.reserve_exact(announced.saturating_sub(bytes.len()));
            }
            if let Some(upload) = upload.as_ref().filter(|_| length >= renew_at) {
                upload.set_evictable(PROTECTION);
                renew_at = length + PROGRESS_BYTES;
            }
            bytes.extend_from_slice(&data);
        }
        let Some(upload) = upload else { return Ok((bytes.into(), BodyCharge::default())) };
        // The peer is no longer the cause of any wait.
        upload.set_evictable(self.limits.transfer_timeout);
        bytes.shrink_to_fit();
        let place = self.bytes.acquire_many(&holder.address().into(), bytes.len()).await;
        Ok((bytes.into(), BodyCharge(Some(Arc::new(Mutex::new(Some(place)))))))
    }
}
