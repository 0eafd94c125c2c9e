//! The last step of the setup of a connection that acts for another client: it presents that client's address.

use std::future::poll_fn;
use std::io;

use ottla_model::ErrorCode;
use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_protocol::api::caller_address::CallerAddressRequest;
use ottla_protocol::{PrivateKey, decode_private_response, encode_private_request};

use crate::connection::{Connection, Expect};
use crate::error::RpcError;

const VERSION: i16 = 0;

/// Presents the caller's address. Fails unless the peer accepts it, because the peer would otherwise authorize the
/// caller's requests with the address of this machine.
pub(crate) async fn present(
    connection: &mut Connection<()>,
    peer: &ApiVersionsResponse,
    request: &CallerAddressRequest,
) -> Result<(), RpcError> {
    let failed = |cause: &dyn std::fmt::Display| {
        let message = format!("ACLs name hosts, and the broker cannot apply them to the caller: {cause}");
        RpcError::Io(io::Error::other(message))
    };
    if !PrivateKey::CallerAddress.is_listed_in(&peer.api_keys) {
        return Err(failed(&"it is Apache Kafka or an older Ottla, or has no authorizer"));
    }
    let encode = |_: &(), id, client_id| encode_private_request(request, VERSION, id, Some(client_id));
    connection
        .push((), PrivateKey::CallerAddress, VERSION, Expect::Response, encode)
        .map_err(|((), error)| error)?;
    let frame = poll_fn(|cx| connection.poll_response(cx)).await?.frame;
    let (_, response) = decode_private_response::<CallerAddressRequest>(frame, VERSION)?;
    match ErrorCode::from_wire(response.error_code) {
        ErrorCode::None => Ok(()),
        code => Err(failed(&format_args!("node {} has not confirmed the address: {code}", request.node_id))),
    }
}
