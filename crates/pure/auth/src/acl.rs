//! Access control lists, with the semantics of Apache Kafka's StandardAuthorizer.
//!
//! An [`AclBinding`] allows or denies an operation on the resources of a pattern, for a principal from some hosts. An
//! [`AclFilter`] selects bindings, and an [`AclIndex`] decides requests.

mod binding;
mod filter;
mod hosts;
mod index;
mod name_map;
mod patterns;
#[cfg(test)]
mod tests;
mod vocabulary;

pub use binding::{AclBinding, HostRanges, InvalidAcl};
pub use filter::AclFilter;
pub use index::{AclIndex, Decision, GROUP_PREFIX, Policy, Requester, parse_super_users};
pub use vocabulary::{CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceType, WILDCARD};
