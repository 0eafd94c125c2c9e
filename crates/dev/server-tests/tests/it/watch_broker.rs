//! The private WatchBroker API, and the probe that it causes.

use ottla_model::ErrorCode;
use ottla_protocol::api::watch_broker::WatchBrokerRequest;
use tokio::io::AsyncReadExt;

use crate::cluster::{hold_port, within};
use crate::node::TestNode;
use crate::tiering_state::send;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controller_watches_only_a_registered_broker_whose_port_accepts_a_probe() {
    let (node, socket) = (TestNode::start("").await, hold_port());
    let (epoch, port) = (node.running.node.broker().context.epoch().0, socket.local_addr().unwrap().port());
    let mut client = node.client_of("CONTROLLER").await;
    let mut watch = async |broker_id, broker_epoch| {
        let response = send(&mut client, &WatchBrokerRequest { broker_id, broker_epoch, port }).await;
        ErrorCode::from_wire(response.error_code)
    };
    assert_eq!(watch(1, epoch).await, ErrorCode::BrokerNotAvailable);

    let listener = socket.listen(8).unwrap();
    assert_eq!(watch(2, epoch).await, ErrorCode::StaleBrokerEpoch);
    assert_eq!(watch(1, epoch + 1).await, ErrorCode::StaleBrokerEpoch);
    assert_eq!(watch(1, epoch).await, ErrorCode::None);
    let (mut probe, _) = within(listener.accept()).await.unwrap();
    assert_eq!(within(probe.read(&mut [0])).await.unwrap(), 0, "a probe sends nothing");
}
