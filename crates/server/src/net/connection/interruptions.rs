//! The two rare events that come between a request and its handler: the end of a SASL session, and the test hook.

use std::io;
use std::sync::Arc;

use ottla_protocol::{ApiKey, Decoder};

use super::Session;
use crate::api::{EncodedResponse, Intervention, RequestContext};
use crate::net::gate::Verdict;
use crate::net::sasl;

/// What becomes of a request after the test hook.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Handle,
    /// The connection closes in place of the response.
    HandleAndClose,
    Skip,
}

pub fn closed_by_hook() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the request hook closed the connection")
}

impl Session<'_> {
    /// Sends the responses to all earlier requests, and then re-authenticates or ends the SASL session.
    pub(super) async fn renew_session(&mut self, verdict: Verdict, body: Decoder) -> io::Result<()> {
        let Some(session) = self.credentials.session.take().filter(|_| verdict == Verdict::Reauthenticate)
        else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the SASL session has expired"));
        };
        self.finish().await?;
        let RequestContext { api_version: version, correlation_id, peer, .. } = self.context;
        let handshake = sasl::Request { key: ApiKey::SaslHandshake, version, correlation_id, body };
        let registration = self.credentials.registration.take();
        self.credentials = session.renew(&mut self.connection, peer, handshake, registration).await?;
        self.context.principal = Arc::clone(&self.credentials.principal);
        Ok(())
    }

    /// Completes all earlier requests, and then does what the test hook demands.
    pub(super) async fn intervene(
        &mut self,
        intervention: Intervention,
        body: &mut Decoder,
    ) -> io::Result<Fate> {
        self.wait_for_pending().await?;
        if !matches!(intervention, Intervention::Replace(_) | Intervention::Respond(_)) {
            self.connection.flush().await?;
        }
        match intervention {
            Intervention::Delay(delay) => tokio::time::sleep(delay).await,
            Intervention::Close => return Err(closed_by_hook()),
            Intervention::DropResponse => return Ok(Fate::HandleAndClose),
            Intervention::Replace(other) => *body = Decoder::new(other),
            Intervention::Respond(response) => {
                self.queue(EncodedResponse::from_bytes(response));
                return Ok(Fate::Skip);
            }
        }
        Ok(Fate::Handle)
    }
}
