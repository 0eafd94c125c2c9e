//! The proofs with which this node's hosted services present their callers' addresses to the brokers.
//!
//! The key exists only in this process. A broker that receives another node's proof therefore has that node verify it,
//! through the inter-broker listener. See `docs/adr/0024-caller-addresses.md`.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::hmac;
use bytes::Bytes;
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::api::caller_address::CallerAddressRequest;
use ottla_rpc::RpcNetwork;

use super::PeerClient;
use crate::broker::context::BrokerContext;

/// Creates and verifies the proofs of callers' addresses.
pub struct CallerProofs {
    context: Arc<BrokerContext>,
    peers: PeerClient,
    /// Set by the first proof.
    key: OnceLock<hmac::Key>,
}

impl CallerProofs {
    pub(crate) fn new(context: Arc<BrokerContext>, network: Arc<RpcNetwork>) -> Arc<Self> {
        let peers = PeerClient::for_purpose(&context, network, "caller-addresses");
        Arc::new(Self { context, peers, key: OnceLock::new() })
    }

    /// Returns the request that presents `address`, or `None` while no ACL names a host.
    pub fn present(&self, address: IpAddr) -> Option<CallerAddressRequest> {
        self.context.authorizer.as_ref().filter(|authorizer| authorizer.names_hosts())?;
        let address = match address.to_canonical() {
            IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
            IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
        };
        let key =
            self.key.get_or_init(|| hmac::Key::new(hmac::HMAC_SHA256, &ottla_login::random_bytes::<32>()));
        let proof = Bytes::copy_from_slice(hmac::sign(key, &address).as_ref());
        Some(CallerAddressRequest { node_id: self.context.node_id.0, address, proof, validate_only: false })
    }

    /// Checks that the node which a request names has created its proof.
    ///
    /// Errors: CLUSTER_AUTHORIZATION_FAILED, and those of [`PeerClient::call_private`].
    pub async fn verify(&self, request: &CallerAddressRequest) -> Result<(), ErrorCode> {
        let (host, CallerAddressRequest { address, proof, .. }) = (NodeId(request.node_id), request);
        let is_proved = if host == self.context.node_id {
            self.key.get().is_some_and(|key| hmac::verify(key, address, proof).is_ok())
        } else if request.validate_only || proof.len() != hmac::HMAC_SHA256.digest_algorithm().output_len() {
            false
        } else {
            let (address, proof) = (address.clone(), proof.clone());
            let check = CallerAddressRequest { node_id: host.0, address, proof, validate_only: true };
            self.peers.call_private(host, &check).await?.error_code == 0
        };
        is_proved.then_some(()).ok_or(ErrorCode::ClusterAuthorizationFailed)
    }
}
