//! InitializeShareGroupState (83), ReadShareGroupState (84), WriteShareGroupState (85), DeleteShareGroupState (86) and
//! ReadShareGroupStateSummary (87): the requests of brokers to the share coordinator (KIP-932).

use std::sync::Arc;

use ottla_protocol::Request;
use ottla_protocol::api::delete_share_group_state::DeleteShareGroupStateRequest;
use ottla_protocol::api::initialize_share_group_state::InitializeShareGroupStateRequest;
use ottla_protocol::api::read_share_group_state::ReadShareGroupStateRequest;
use ottla_protocol::api::read_share_group_state_summary::ReadShareGroupStateSummaryRequest;
use ottla_protocol::api::write_share_group_state::WriteShareGroupStateRequest;

use crate::api::context::RequestContext;
use crate::broker::Broker;

macro_rules! handlers {
    ($($name:ident($request:ty)),*) => {$(
        pub async fn $name(broker: &Arc<Broker>, _: &RequestContext, request: $request) -> <$request as Request>::Response {
            broker.share_state.$name(request).await
        }
    )*};
}
handlers!(
    initialize(InitializeShareGroupStateRequest),
    read(ReadShareGroupStateRequest),
    write(WriteShareGroupStateRequest),
    delete(DeleteShareGroupStateRequest),
    read_summary(ReadShareGroupStateSummaryRequest)
);
