//! A transaction log as Apache ZooKeeper writes it.

use ottla_zk_protocol::{Acl, Encode};

/// The name of the file, after its first zxid.
pub const NAME: &str = "log.100000001";

/// Returns a log of epoch 1 that creates `/imported1` and so on, up to `count`, each with `data`.
pub fn of_creates(count: usize, data: &[u8]) -> Vec<u8> {
    let mut log = b"ZKLG".to_vec();
    (2_i32, 0_i64).encode(&mut log);
    for number in 1..=count as i32 {
        let mut payload = Vec::new();
        let (session, zxid, time, create) = (7_i64, (1_i64 << 32) + i64::from(number), 1000_i64, 1_i32);
        ((session, number, zxid, time), create).encode(&mut payload);
        ((&*format!("/imported{number}"), data, vec![Acl::OPEN], false), number).encode(&mut payload);
        let (low, high) = payload.iter().fold((1_i64, 0_i64), |(low, high), byte| {
            let low = (low + i64::from(*byte)) % 65521;
            (low, (high + low) % 65521)
        });
        let adler32 = high << 16 | low;
        (adler32, &payload[..], 0x42_u8).encode(&mut log);
    }
    log
}
