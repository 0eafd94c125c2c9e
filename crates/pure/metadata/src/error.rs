//! The errors of replaying a metadata record.

use ottla_model::Uuid;

use crate::joining::Obstacle;

/// A record that cannot be true after what came before it, or that this software does not understand.
///
/// A record that cannot be replayed. This is fatal on a controller and during a broker's startup. A running broker logs
/// it, counts it and continues.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    #[error("{0}: {remedy}", remedy = .0.remedy())]
    Unsupported(Obstacle),
    #[error("{record}: {value} is not a valid value for {field}")]
    BadValue { record: &'static str, field: &'static str, value: i64 },
    #[error("broker {0} is not registered")]
    UnknownBroker(i32),
    #[error("broker {id} is registered with epoch {registered}, not {epoch}")]
    BrokerEpoch { id: i32, epoch: i64, registered: i64 },
    #[error("controller {0} is not registered")]
    UnknownController(i32),
    #[error("topic {0} already exists")]
    TopicExists(String),
    #[error("there is no topic with id {0}")]
    UnknownTopic(Uuid),
    #[error("there is no topic {0}")]
    UnknownTopicName(String),
    #[error("topic {0} has no partition {1}")]
    UnknownPartition(Uuid, i32),
    #[error("there is no ACL {0}")]
    UnknownAcl(Uuid),
    #[error("user {0} has no such SCRAM credential")]
    UnknownScramCredential(String),
    #[error("a metadata transaction begins while another is open")]
    TransactionInTransaction,
    #[error("a metadata transaction ends, but none is open")]
    NoTransaction,
}
