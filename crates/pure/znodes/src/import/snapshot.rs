//! Apache ZooKeeper's `snapshot.<zxid>`: sessions, ACLs, and znodes with parents first, sealed by a checksum.
//!
//! The digest and the zxid that newer versions append after the first seal are not needed.

use std::io::{self, Read};

use ottla_record::Codec;
use ottla_zk_protocol::{Acl, Encode};

use super::stream::{Stream, invalid};
use super::{UNKNOWN_ACL, add_session};
use crate::HashMap;
use crate::tree::Tree;
use crate::znode::Znode;

/// The id of the open ACL, which the table of ACLs omits.
const OPEN_ACL_ID: i64 = -1;

/// Loads a snapshot. The suffix of `name` selects the compression.
pub fn load(name: &str, mut file: impl Read) -> io::Result<Tree> {
    let codec = match name.rsplit_once('.') {
        Some((_, "gz")) => Codec::Gzip,
        Some((_, "snappy")) => Codec::Snappy,
        _ => return read(Stream::new(file)),
    };
    let mut compressed = Vec::new();
    file.read_to_end(&mut compressed)?;
    read(Stream::new(ottla_record::compression::reader(codec, &compressed)))
}

fn read(mut stream: Stream<impl Read>) -> io::Result<Tree> {
    let mut tree = Tree::without_root(0);
    let (mut text, mut data) = (Vec::new(), Vec::new());
    stream.header(*b"ZKSN")?;
    for _ in 0..stream.int()? {
        add_session(&mut tree, stream.long()?, stream.int()?);
    }

    let mut acls = HashMap::default();
    acls.insert(OPEN_ACL_ID, tree.acls.intern(&[Acl::OPEN]));
    for _ in 0..stream.int()? {
        let (id, count, mut encoded) = (stream.long()?, stream.int()?, Vec::new());
        count.encode(&mut encoded);
        for _ in 0..count {
            (stream.int()?, stream.string(&mut text)?, stream.string(&mut data)?).encode(&mut encoded);
        }
        acls.insert(id, tree.acls.intern_encoded(&encoded).map_err(invalid)?);
    }
    // The ACLs are written first, so a znode can refer to a newer one. The log then sets it again.
    let unknown_acl = tree.acls.intern(&[UNKNOWN_ACL]);

    loop {
        let path = match stream.string(&mut text)? {
            "/" => break,
            "" => "/",
            path => path,
        };
        let data = stream.buffer(&mut data)?;
        let acl = acls.get(&stream.long()?).unwrap_or(&unknown_acl).clone();
        let znode = Znode::new(path, data, acl, stream.fixed::<_, 60>()?);
        let parent = tree.find_parent(path).ok();
        if tree.find(path).is_ok() || (parent.is_none() && path != "/") {
            return Err(invalid(format!("znode {} is repeated or has no parent", path.escape_debug())));
        }
        tree.insert(znode, parent);
    }
    if i64::from(stream.checksum) != stream.long()? {
        return Err(invalid("the checksum is wrong"));
    }
    Ok(tree)
}
