//! Finds out whether a new pod's store lacks objects that its predecessor's had.
//!
//! A broker lists the objects of its replicas just before its pod stops, and again in the new pod. An object that was
//! missing before therefore blocks no roll, even if nothing had noticed it.

use std::collections::HashMap;
use std::time::Duration;

use ottla_admin::scrub::TierListing;
use ottla_client::Admin;
use ottla_model::ErrorCode;
use tokio::time::Instant;

use crate::job::{Job, Poll};
use crate::pod::Pod;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// The time for which a listing that fails is repeated.
const RETRY_TIME: Duration = Duration::from_secs(45);

/// What is known of one broker's store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreState {
    pub location: String,
    /// The number of offsets whose segments it lacks.
    pub missing_offsets: Option<i64>,
}

impl StoreState {
    /// Encodes this state as a value for the roll's stored record.
    pub fn encode(&self) -> String {
        format!(
            "{} {}",
            self.missing_offsets.map_or("unknown".to_owned(), |it| it.to_string()),
            self.location
        )
    }

    pub fn parse(entry: &str) -> Option<Self> {
        let (missing, location) = entry.split_once(' ')?;
        Some(Self { location: location.to_owned(), missing_offsets: missing.parse().ok() })
    }

    /// Returns whether this store lacks more offsets than the store `before` the pod's stop.
    ///
    /// The earlier number may be unknown, because older releases do not report it. Missing offsets then count only if
    /// the store's location has changed.
    pub fn is_worse_than(&self, before: &Self) -> bool {
        match (self.missing_offsets.unwrap_or(0), before.missing_offsets) {
            (missing, Some(known)) => missing > known,
            (missing, None) => missing > 0 && self.location != before.location,
        }
    }
}

/// The listings that a roll has requested, by the uid of the pod.
#[derive(Default)]
pub struct Listings(HashMap<String, Requested>);

struct Requested {
    since: Instant,
    must_start: bool,
}

impl Listings {
    /// Makes the next request for a pod start a new listing.
    pub fn forget(&mut self, pod: &Pod) {
        self.0.remove(&pod.uid().to_string());
    }
    /// Returns the number of offsets that the store of a pod lacks, or `None` if its broker cannot find that out.
    pub async fn missing_offsets(&mut self, job: &Job, admin: &Admin, pod: &Pod) -> Poll<Option<i64>> {
        let first = Requested { since: Instant::now(), must_start: true };
        let (client, requested) = (admin.client(), self.0.entry(pod.uid().to_string()).or_insert(first));
        let call = async {
            match requested.must_start {
                true => TierListing::start(client, pod.node).await,
                false => TierListing::fetch(client, pod.node).await,
            }
        };
        let listing = client.within(REQUEST_TIMEOUT, "Scrub", call).await;
        requested.must_start &= listing.is_err();
        match listing {
            Ok(TierListing { pending: 1.., .. }) => {}
            Ok(TierListing { failed: 0, missing_offsets, .. }) => return Poll::Ready(Some(missing_offsets)),
            Err(error) if !error.is_retriable() => {
                if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) {
                    job.warn(&format!(
                        "cannot check the store of pod {}: this Job's user needs ALTER on the cluster",
                        pod.name
                    ));
                }
                return Poll::Ready(None);
            }
            _ if requested.since.elapsed() < RETRY_TIME => requested.must_start = true,
            partial => {
                job.warn(&format!("pod {} cannot list all objects of its tiered replicas", pod.name));
                return Poll::Ready(partial.ok().map(|it| it.missing_offsets).filter(|it| *it > 0));
            }
        }
        Poll::Pending(format!("pod {} is listing the objects of its tiered replicas", pod.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_is_worse_only_if_it_lacks_more_or_is_another_one() {
        let state = |entry: &str| StoreState::parse(entry).unwrap();
        for (before, after, is_worse) in [
            ("0 s3://a", "10 s3://a", true),
            ("10 s3://a", "10 s3://b", false),
            ("10 s3://a", "11 s3://b", true),
            ("0 s3://a", "unknown s3://b", false),
            ("unknown s3://a", "10 s3://a", false),
            ("unknown s3://a", "0 s3://b", false),
            ("unknown s3://a", "10 s3://b", true),
        ] {
            assert_eq!(state(after).is_worse_than(&state(before)), is_worse, "{before}, then {after}");
            assert_eq!(state(before).encode(), before);
        }
    }
}
