//! Reads a group of any type, in either cluster.

use std::collections::BTreeMap;

use ottla_client::admin::{GroupListing, GroupType, OffsetSpec};
use ottla_client::{Admin, Error};
use ottla_mirroring::snapshot::{Group, GroupOffset};
use ottla_model::{ErrorCode, TopicPartition};

/// Returns the id of a listed group, and the group without its offsets.
pub fn entry(listing: &GroupListing) -> (String, Group) {
    let is_share = listing.group_type() == Some(GroupType::Share);
    let has_members = !["Empty", "Dead"].contains(&&*listing.state);
    (listing.id.clone(), Group { is_share, exists: true, has_members, ..Group::default() })
}

/// Returns a group's offsets. One that does not exist has none.
pub async fn read_offsets(
    admin: &Admin,
    id: &str,
    is_share: bool,
) -> Result<BTreeMap<TopicPartition, GroupOffset>, Error> {
    let offsets = match is_share {
        true => admin.share_offsets(id).await.and_then(|offsets| {
            let starts = offsets.into_iter().filter_map(|(of, offset)| match offset {
                Ok(offset) => {
                    Some(Ok((of, GroupOffset { offset: offset.start?.0, metadata: String::new() })))
                }
                // Taking an offset that cannot be read for a missing one could lower it.
                Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => Some(Err(error)),
                Err(_) => None,
            });
            starts.collect()
        }),
        false => admin.committed_offsets(id).await.map(|offsets| {
            let committed = offsets.into_iter().filter(|(_, it)| it.offset.0 >= 0);
            committed
                .map(|(of, it)| (of, GroupOffset { offset: it.offset.0, metadata: it.metadata }))
                .collect()
        }),
    };
    match offsets {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(BTreeMap::new()),
        offsets => offsets,
    }
}

/// As [`read_offsets`], but a share group that has completed all records of a partition is at its end. The stored start
/// offset can trail the last acknowledgements.
pub async fn read_progress(
    admin: &Admin,
    id: &str,
    is_share: bool,
) -> Result<BTreeMap<TopicPartition, GroupOffset>, Error> {
    let mut offsets = read_offsets(admin, id, is_share).await?;
    if is_share && !offsets.is_empty() {
        // In this order, a lag of 0 covers all records below these offsets.
        let ends = admin.list_offsets(&Vec::from_iter(offsets.keys().cloned()), OffsetSpec::Latest).await;
        for (of, _) in admin
            .share_offsets(id)
            .await?
            .iter()
            .filter(|(_, it)| it.as_ref().is_ok_and(|it| it.lag == Some(0)))
        {
            if let (Some(start), Some(Ok(Some(end)))) = (offsets.get_mut(of), ends.get(of)) {
                start.offset = start.offset.max(end.offset.0);
            }
        }
    }
    Ok(offsets)
}
