//! Requests that are passed to the controller unchanged. If the controller cannot process one, the response reports the
//! reason in its error code and, if it has the field, its error message.

use ottla_model::ErrorCode;
use ottla_protocol::api::allocate_producer_ids::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use ottla_protocol::api::alter_partition::{AlterPartitionRequest, AlterPartitionResponse};
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ottla_protocol::api::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use ottla_protocol::api::broker_registration::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use ottla_protocol::api::controller_registration::{
    ControllerRegistrationRequest, ControllerRegistrationResponse,
};
use ottla_protocol::api::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult, TopicPartitions,
};
use ottla_protocol::api::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_protocol::api::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::api::unregister_controller::{UnregisterControllerRequest, UnregisterControllerResponse};
use ottla_protocol::api::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::controller::{Failure, within};
use crate::controller::{ControllerError, ControllerHandle};
use crate::roles::Node;

/// Runs a controller request that changes ACLs, unless the node has no authorizer.
pub async fn with_authorizer<R>(
    node: &Node,
    context: &RequestContext,
    decision: impl Future<Output = Result<R, ControllerError>>,
) -> Result<R, Failure> {
    if !Access::new(node.broker(), context).is_enabled() {
        return Err((ErrorCode::SecurityDisabled.code(), Some("No Authorizer is configured.".into())));
    }
    within(0, decision).await
}

/// Declares one handler per entry. An entry names the controller's method, the request's timeout field if Kafka honours
/// it, and the error fields of the response.
macro_rules! decisions {
    ($(
        $(#[$doc:meta])*
        $name:ident($request:ident $(, $timeout:ident)?) -> $response:ident { error_code $(, $message:ident)? };
    )*) => {$(
        $(#[$doc])*
        pub mod $name {
            use super::*;

            pub async fn handle(controller: &ControllerHandle, _: &RequestContext, request: $request) -> $response {
                let decided = within(0 $(+ request.$timeout)?, controller.$name(request)).await;
                decided.unwrap_or_else(|failure| $response {
                    error_code: failure.0,
                    $($message: failure.1,)?
                    ..Default::default()
                })
            }
        }
    )*};
}

decisions! {
    /// AllocateProducerIds (67): version 0. A broker requests the next block of producer ids.
    allocate_producer_ids(AllocateProducerIdsRequest) -> AllocateProducerIdsResponse { error_code };
    /// AlterPartition (56): versions 2 and 3. A leader requests an ISR change (KIP-497).
    alter_partition(AlterPartitionRequest) -> AlterPartitionResponse { error_code };
    /// AlterPartitionReassignments (45): versions 0 and 1.
    alter_partition_reassignments(AlterPartitionReassignmentsRequest, timeout_ms)
        -> AlterPartitionReassignmentsResponse { error_code, error_message };
    /// AssignReplicasToDirs (73): version 0. A broker reports the log directories of its replicas (KIP-858).
    assign_replicas_to_dirs(AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse { error_code };
    /// BrokerRegistration (62): versions 0 to 4. Registers a new broker, or a new incarnation of a known one.
    register_broker(BrokerRegistrationRequest) -> BrokerRegistrationResponse { error_code };
    /// ControllerRegistration (70): version 0. A controller registers its endpoints and features (KIP-919).
    register_controller(ControllerRegistrationRequest) -> ControllerRegistrationResponse { error_code, error_message };
    /// ListPartitionReassignments (46): version 0.
    list_partition_reassignments(ListPartitionReassignmentsRequest)
        -> ListPartitionReassignmentsResponse { error_code, error_message };
    /// UnregisterBroker (64): version 0. Removes the registration of a decommissioned broker.
    unregister_broker(UnregisterBrokerRequest) -> UnregisterBrokerResponse { error_code, error_message };
    /// UnregisterController (94): version 0. Removes the registration of a decommissioned controller.
    unregister_controller(UnregisterControllerRequest) -> UnregisterControllerResponse { error_code, error_message };
    /// UpdateFeatures (57): versions 0 to 2. Raises and lowers finalized feature levels.
    update_features(UpdateFeaturesRequest) -> UpdateFeaturesResponse { error_code, error_message };
}

/// ElectLeaders (43): versions 0 to 2. Moves leadership to the preferred replica, or to any live replica.
pub mod elect_leaders {
    use super::*;

    pub async fn handle(
        controller: &ControllerHandle,
        context: &RequestContext,
        request: ElectLeadersRequest,
    ) -> ElectLeadersResponse {
        let requested = request.topic_partitions.clone().unwrap_or_default();
        let timeout_ms = request.timeout_ms;
        within(timeout_ms, controller.elect_leaders(request)).await.unwrap_or_else(|mut failure| {
            // Version 0 can report a full inbox without partitions only as it reports a missing controller.
            let is_inbox_full =
                timeout_ms >= 0 && failure.0 == ControllerError::InboxFull.error_code().code();
            if is_inbox_full && context.api_version == 0 && requested.is_empty() {
                failure.0 = ErrorCode::NotController.code();
            }
            failed(requested, context.api_version, failure)
        })
    }

    /// Returns the response that fails the request and each of its partitions.
    pub fn failed(
        requested: Vec<TopicPartitions>,
        version: i16,
        (error_code, error_message): Failure,
    ) -> ElectLeadersResponse {
        let failed =
            |partition_id| PartitionResult { partition_id, error_code, error_message: error_message.clone() };
        let results = requested.into_iter().map(|topic| ReplicaElectionResult {
            topic: topic.topic,
            partition_result: topic.partitions.into_iter().map(failed).collect(),
        });
        let replica_election_results: Vec<_> = results.collect();
        // Version 0 has no top-level error code. If no partition reports a missing controller either, the code
        // stays set, so that encoding fails and closes the connection: an empty response would mean success.
        let must_close = replica_election_results.is_empty() && error_code == ErrorCode::NotController.code();
        let error_code = if version == 0 && !must_close { 0 } else { error_code };
        ElectLeadersResponse { error_code, replica_election_results, ..Default::default() }
    }
}
