//! The directory ids with which a broker reports that a log directory is full.
//!
//! Kafka's metadata has no such state. A broker therefore derives a second id from that of the directory, and names it
//! among the offline directories of its heartbeats and in AssignReplicasToDirs. No broker registers such an id, so
//! every controller treats a replica in it as offline, and ignores it in a heartbeat. Ottla's also knows what it means.

use ottla_model::Uuid;

/// The first half of each id. Its text form starts with `diskIsFull`.
const PREFIX: u64 = 0x762b_2422_c16e_9650;

/// Returns the id that stands for `directory` while it is full.
pub fn id_of(directory: Uuid) -> Uuid {
    let bits = u128::from_be_bytes(directory.0);
    Uuid::from_u128(u128::from(PREFIX) << 64 | u128::from((bits >> 64) as u64 ^ bits as u64))
}

/// Returns whether `id` is a result of [`id_of`].
pub fn is_id(id: Uuid) -> bool {
    id.0.starts_with(&PREFIX.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_recognisable_and_differ_between_directories() {
        let directories = [7 << 64 | 1, 7 << 64 | 2, 9 << 64 | 2].map(Uuid::from_u128);
        let ids = directories.map(id_of);
        assert!(ids.iter().all(|id| is_id(*id) && id.to_string().starts_with("diskIsFull")), "{ids:?}");
        assert!(!directories.into_iter().any(is_id) && ids[0] != ids[1] && ids[1] != ids[2]);
    }
}
