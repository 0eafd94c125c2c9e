//! The cluster's metadata: records are replayed into a delta, and a delta applied to an image gives the next image.
//!
//! This crate also has the tables of feature levels and configs, because records are checked against both. It is pure:
//! no I/O, clock or randomness. It knows nothing of the controller that writes the records or the server that acts on
//! them.

mod delta;
mod error;
mod image;
mod topic_name;

pub mod configs;
pub mod features;
pub mod full_directory;
pub mod joining;
pub mod topic_policies;

pub use delta::{MetadataChanges, MetadataDelta, TopicChange, TopicChangeKind};
pub use error::ReplayError;
pub use image::{
    Acl, AclsImage, BrokerRegistration, CleanElections, ClientQuotasImage, ClusterImage, ConfigResource,
    ConfigsImage, ControllerRegistration, DelegationToken, DelegationTokensImage, Departures, FeaturesImage,
    LeaderRecoveryState, Listener, MetadataImage, PartitionRegistration, ProducerIdsImage, Provenance,
    QuotaEntity, ScramCredential, ScramImage, SupportedRange, TopicImage, TopicsImage,
};
pub use topic_name::invalid_topic_name;
