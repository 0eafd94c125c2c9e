//! Reads a Kafka cluster's znodes.

use ottla_zk_client::{Client, Znodes};

use crate::Error;

/// The trees that hold a cluster's state, or show that it is not at rest.
const ROOTS: &[&str] = &[
    "/admin",
    "/brokers/ids",
    "/brokers/topics",
    "/cluster/id",
    "/config/brokers",
    "/config/clients",
    "/config/ips",
    "/config/topics",
    "/config/users",
    "/controller",
    "/controller_epoch",
    "/delegation_token/tokens",
    "/kafka-acl",
    "/kafka-acl-extended",
    "/latest_producer_id_block",
    "/migration",
];

/// Returns the znodes of the cluster below the client's chroot.
///
/// ZooKeeper has no atomic read of that size, so the znodes of a stopped cluster are read twice and must be equal.
/// Those of a running cluster are returned as they were found, for [`translate`](crate::translate()) to reject.
pub fn read_znodes(client: &mut Client) -> Result<Znodes, Error> {
    let mut read = || client.sync().and_then(|()| client.read_trees(ROOTS));
    let znodes = read()?;
    let is_running = znodes.keys().any(|path| path.starts_with("/brokers/ids/"));
    if !is_running && read()? != znodes {
        let obstacle =
            "the znodes changed while they were read: stop all brokers and tools that write to them";
        return Err(Error::Obstacles(vec![obstacle.to_owned()]));
    }
    Ok(znodes)
}
