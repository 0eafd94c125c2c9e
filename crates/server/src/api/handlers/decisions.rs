//! Requests that are passed to the controller unchanged. If the controller cannot process one, the response reports the
//! reason in its error code and, if it has the field, its error message.

use ottla_protocol::Str;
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
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use ottla_protocol::api::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_protocol::api::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::api::unregister_controller::{UnregisterControllerRequest, UnregisterControllerResponse};
use ottla_protocol::api::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use crate::api::context::RequestContext;
use crate::controller::ControllerHandle;

/// Declares one handler per entry. An entry names the controller's method and the error fields of the response.
macro_rules! decisions {
    ($($(#[$doc:meta])* $name:ident($request:ident) -> $response:ident { error_code $(, $message:ident)? };)*) => {$(
        $(#[$doc])*
        pub mod $name {
            use super::*;

            pub async fn handle(controller: &ControllerHandle, _: &RequestContext, request: $request) -> $response {
                controller.$name(request).await.unwrap_or_else(|error| $response {
                    error_code: error.error_code().code(),
                    $($message: Some(Str::from(error.to_string())),)?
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
    alter_partition_reassignments(AlterPartitionReassignmentsRequest)
        -> AlterPartitionReassignmentsResponse { error_code, error_message };
    /// AssignReplicasToDirs (73): version 0. A broker reports the log directories of its replicas (KIP-858).
    assign_replicas_to_dirs(AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse { error_code };
    /// BrokerRegistration (62): versions 0 to 4. Registers a new broker, or a new incarnation of a known one.
    register_broker(BrokerRegistrationRequest) -> BrokerRegistrationResponse { error_code };
    /// ControllerRegistration (70): version 0. A controller registers its endpoints and features (KIP-919).
    register_controller(ControllerRegistrationRequest) -> ControllerRegistrationResponse { error_code, error_message };
    /// ElectLeaders (43): versions 0 to 2. Moves leadership to the preferred replica, or to any live replica.
    elect_leaders(ElectLeadersRequest) -> ElectLeadersResponse { error_code };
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
