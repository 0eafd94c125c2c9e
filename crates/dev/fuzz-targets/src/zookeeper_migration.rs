//! Translates arbitrary znodes of a Kafka cluster into KRaft metadata. Each line has a path, a space and the data.
//!
//! A cluster without obstacles must survive a metadata snapshot. No secret is given, so no password is hashed.

use ottla_zk_client::Znode;
use ottla_zk_migration::translate;

use crate::metadata::assert_survives_snapshot;

pub fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let znodes = text.lines().map(|line| {
        let (path, data) = line.split_once(' ').unwrap_or((line, ""));
        (path.to_owned(), Znode { data: data.into(), ..Znode::default() })
    });
    if let Ok(cluster) = translate(&znodes.collect(), &[])
        && cluster.findings.obstacles.is_empty()
    {
        assert_survives_snapshot(&cluster.image);
    }
}
