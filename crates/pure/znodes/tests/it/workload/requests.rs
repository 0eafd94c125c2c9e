//! Random requests on a few paths, so that they often meet each other's znodes, ACLs and watches.

use fastrand::Rng;
use ottla_zk_protocol::{Acl, Batch, Credentials, Request, WatchKind, WatchMode, flags, perms};

pub const SUPER_SECRET: &str = "root:secret";
pub const SUPER_DIGEST: &str = "root:J1scEM42CKaLPP5+ElgpgGsuONg=";
const ANN_DIGEST: &str = "ann:i9V/d2HTT0sehGWzvQcFNipywIQ=";

/// Paths that are invalid, reserved, or outside the workload's root.
const ODD_PATHS: &[&str] = &[
    "",
    "/",
    "a",
    "a/b",
    "//",
    "//a",
    "/.",
    "/a\0",
    "/\u{1}",
    "/\u{e000}",
    "/zookeeper",
    "/zookeeper/quota",
];

pub struct Requests<'a> {
    pub rng: Rng,
    /// The paths to choose from, starting with the root. Short ones are repeated.
    pub paths: &'a [String],
    /// The paths of containers. They get no children, because the server would delete them at a time of its own.
    pub containers: &'a [String],
    /// The sequential znodes created last.
    pub sequential: &'a [String],
}

impl<'a> Requests<'a> {
    pub fn any(&mut self) -> Request<'a> {
        let (path, watch) = (self.path(), self.rng.u8(..3) > 0);
        let kind = WatchKind(self.rng.i32(1..=5));
        match self.rng.u8(..100) {
            0..40 => self.write(false),
            40..50 => {
                let parts = (0..self.rng.u8(..5)).map(|_| self.write(true)).collect();
                Request::Multi { requests: Batch(parts) }
            }
            // Other tests and later seeds need the ACLs outside the workload.
            50..54 if !ODD_PATHS[1..].contains(&path) => {
                Request::SetAcl { path, acl: self.acl(), version: self.version() }
            }
            50..57 => Request::GetAcl { path },
            57..64 => Request::Exists { path, watch },
            64..71 => Request::GetData { path, watch },
            71..75 => Request::GetChildren { path, watch },
            75..80 => Request::GetChildren2 { path, watch },
            80..83 => {
                Request::MultiRead { requests: Batch((0..self.rng.u8(..4)).map(|_| self.read()).collect()) }
            }
            83..86 => Request::AddWatch { path, mode: WatchMode(self.rng.i32(0..2)) },
            86..89 => Request::CheckWatches { path, kind },
            89..95 => Request::RemoveWatches { path, kind },
            95 if !path.is_empty() => Request::GetAllChildrenNumber { path },
            95 | 96 => Request::GetEphemerals { prefix: path },
            97 => self.pick(&[Request::WhoAmI, Request::WhoAmI, Request::Ping, Request::Sync { path }]),
            _ => {
                let secret =
                    Credentials(self.pick(&["ann:a", "ann:a", "ann:b", "bob", SUPER_SECRET]).as_bytes());
                Request::Auth { kind: 0, scheme: self.pick(&["digest", "digest", "digest", "ip"]), secret }
            }
        }
    }

    pub fn path(&mut self) -> &'a str {
        let paths = match self.rng.u8(..25) {
            0 => return self.pick(ODD_PATHS),
            1 => self.containers,
            2..8 if !self.sequential.is_empty() => self.sequential,
            _ => self.paths,
        };
        &paths[self.rng.usize(..paths.len())]
    }

    fn read(&mut self) -> Request<'a> {
        let (path, watch) = (self.path(), self.rng.bool());
        self.pick(&[Request::GetData { path, watch }, Request::GetChildren { path, watch }])
    }

    fn write(&mut self, is_in_multi: bool) -> Request<'a> {
        let (path, version) = (self.path(), self.version());
        let data = self.pick(&[None, Some(&b""[..]), Some(b"x"), Some(b"\0\xff")]);
        match self.rng.u8(..12) {
            // Without the root, nearly every request would fail.
            _ if path == self.paths[0] => Request::SetData { path, data, version },
            0..5 => self.create(path, data, is_in_multi),
            5..8 => Request::Delete { path, version },
            8 | 9 if is_in_multi => Request::Check { path, version },
            _ => Request::SetData { path, data, version },
        }
    }

    /// Returns a create request. Apache ZooKeeper cannot decode a multi with invalid flags, so a multi gets none.
    fn create(&mut self, path: &'a str, data: Option<&'a [u8]>, is_in_multi: bool) -> Request<'a> {
        let acl = self.acl();
        if self.containers.iter().any(|container| container == path) {
            return Request::CreateContainer { path, data, acl, flags: flags::CONTAINER };
        }
        let flags = self.pick(&[0, 0, 0, 0, 0, 1, 1, 2, 3]);
        match self.rng.u8(..20) {
            0 if !is_in_multi => Request::Create { path, data, acl, flags: self.pick(&[-1, 4, 5, 7]) },
            1 if !is_in_multi => {
                let (flags, ttl_ms) = self.pick(&[(5, 0), (6, -1), (5, 1 << 40), (0, 1)]);
                Request::CreateTtl { path, data, acl, flags, ttl_ms }
            }
            2 | 3 => {
                Request::CreateTtl { path, data, acl, flags: self.rng.i32(5..=6), ttl_ms: (1 << 40) - 1 }
            }
            4..12 => Request::Create { path, data, acl, flags },
            _ => Request::Create2 { path, data, acl, flags },
        }
    }

    fn version(&mut self) -> i32 {
        self.pick(&[-1, -1, -1, -1, -1, 0, 0, 1])
    }

    fn acl(&mut self) -> Vec<Acl<'a>> {
        if self.rng.u8(..3) > 0 {
            return vec![Acl::OPEN];
        }
        let ids = [
            ("world", "anyone"),
            ("auth", ""),
            ("digest", ANN_DIGEST),
            ("ip", "127.0.0.0/8"),
            ("ip", "127.0.0.1"),
            ("ip", "10.0.0.0/8"),
            ("ip", "::1"),
        ];
        let invalid_ids =
            [("world", "me"), ("digest", "ann"), ("digest", "a:b:c"), ("ip", "::/129"), ("sasl", "ann")];
        let entries = (0..self.pick(&[0, 1, 1, 2, 2, 2, 3, 3, 4])).map(|_| {
            let (scheme, id) = if self.rng.u8(..15) == 0 { self.pick(&invalid_ids) } else { self.pick(&ids) };
            Acl { perms: if self.rng.bool() { perms::ALL } else { self.rng.i32(0..32) }, scheme, id }
        });
        entries.collect()
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())].clone()
    }
}
