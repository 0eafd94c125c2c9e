//! Keeps the store the cluster's: the [`claim`] of a store, its [`takeover`] from a related cluster, the brokers'
//! [`leases`], and the [task](store_watch) that checks them. Their result is the store's [`super::ownership`].

pub(crate) mod claim;
pub(crate) mod leases;
pub(crate) mod store_watch;
pub(crate) mod takeover;
