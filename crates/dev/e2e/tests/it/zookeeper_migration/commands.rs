//! `ottla zk` against one server.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Result, ensure};
use ottla_e2e::node::{Implementation, free_ports};
use ottla_e2e::security::pki::{Authority, StoreType, Subject};
use ottla_e2e::zookeeper::Ensemble;
use ottla_zk_client::protocol::{
    Acl, ConnectRequest, Credentials, Request, flags, split_frame, write_frame, xid,
};
use ottla_zk_client::{Client, Config};

use super::{Shell, documented};

/// Scripts with their exact output.
const SUCCESSES: &[(&str, &str)] = &[
    ("ottla zk create /a; ottla zk create /a/q/ 1 -s -p", "/a\n/a/q/0000000000\n"),
    ("ottla zk ls; ottla zk ls -z $OTTLA_ZOOKEEPER/a -r", "a\nzookeeper\n/q\n/q/0000000000\n"),
    (
        "ottla zk create -z $OTTLA_ZOOKEEPER/a /b; ottla zk ls /a --output json | tr -d ' \\n'",
        "/b\n[\"b\",\"q\"]",
    ),
    ("ottla zk set /a - < binary; ottla zk get /a | cmp - binary", ""),
    ("ottla zk get /a --stat --output json | grep -c '\"version\": 1'", "1\n"),
    // The watch outlasts the session timeout of 2 s, so it needs pings.
    (
        "mkfifo ready; ottla zk watch /w -r -n 4 -z $OTTLA_ZOOKEEPER/a 2> ready & read -r < ready; sleep 3
         ottla zk create /a/w/x -p > /dev/null; ottla zk set /a/w/x 2; ottla zk delete /a/w/x; wait $!",
        "created /w\ncreated /w/x\nchanged /w/x\ndeleted /w/x\n",
    ),
    ("ottla zk ls /a/q --digest alice:secret", "0000000000\n"),
];

/// Scripts with their exit code and a part of their error.
const FAILURES: &[(&str, i32, &str)] = &[
    ("ottla zk get /missing", 1, "znode /missing: "),
    ("ottla zk create /a", 1, "znode /a: "),
    ("ottla zk set /a 2 --if-version 0", 1, "znode /a: "),
    ("ottla zk delete /a", 1, "znode /a: "),
    ("ottla zk delete /a -r", 2, "pass --yes"),
    ("ottla zk delete / -r --yes", 2, "the root cannot be deleted"),
    ("ottla zk get a", 2, "is not a znode path"),
    ("ottla zk ls --digest secret", 2, "NAME:PASSWORD"),
    ("head -c 2000000 /dev/zero | ottla zk set /a -", 2, "limit"),
];

pub fn run(implementation: Implementation) -> Result<()> {
    let mut ensemble = Ensemble::start(implementation, 1, "tickTime=500\nmaxSessionTimeout=2000")?;
    let shell = Shell::new(&ensemble)?;
    let printed = shell.run(&documented("Reading and changing znodes")?)?;
    ensure!(printed == "/app/mode\nstandby/app/mode\n", "the documented commands print {printed:?}");
    fs::write(shell.home.path().join("binary"), (0..=255).cycle().take(500_000).collect::<Vec<u8>>())?;
    for (script, expected) in SUCCESSES {
        let printed = shell.run(script)?;
        ensure!(printed == *expected, "`{script}` prints {printed:?}");
    }
    FAILURES.iter().try_for_each(|(script, code, cause)| shell.fails(script, *code, cause))?;

    // More children than the client has requests in flight.
    let mut client = Client::connect(&Config::new(&ensemble.connect_string())?)?;
    for number in 0..600 {
        client.create("/a/b/", number.to_string().as_bytes(), flags::SEQUENTIAL)?;
    }
    let znodes = client.read_trees(&["/a/b", "/missing"])?;
    let numbers = znodes.values().skip(1).map(|znode| znode.data.clone());
    ensure!(numbers.eq((0..600).map(|number| number.to_string().into_bytes())), "read {znodes:?}");
    ensure!(shell.run("ottla zk delete /a -r --yes; ottla zk ls")? == "zookeeper\n", "/a was not deleted");

    ensemble.kill(1)?;
    shell.fails("ottla zk ls", 3, "cannot connect to ZooKeeper")
}

/// A server with TLS, whose `/config/users` is readable only by the digest user `admin`.
pub fn secured(implementation: Implementation) -> Result<()> {
    let (authority, other, [address]) = (Authority::new("ours")?, Authority::new("other")?, free_ports()?);
    let key_store = authority.issue(&Subject::node(address.ip()))?.store(StoreType::Pem)?;
    let config = format!(
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\nssl.clientAuth=none\n\
         secureClientPortAddress={}\nsecureClientPort={}\nssl.keyStore.type=PEM\nssl.keyStore.location={}",
        address.ip(),
        address.port(),
        key_store.display()
    );
    let ensemble = Ensemble::start(implementation, 1, &config)?;
    let shell = Shell { zookeeper: address.to_string(), ..Shell::new(&ensemble)? };
    for (name, authority) in [("trusting", &authority), ("distrusting", &other)] {
        let config = format!(
            "zookeeper.ssl.client.enable=true\nzookeeper.ssl.truststore.type=PEM\nzookeeper.ssl.truststore.location={}\n\
             process.roles=controller\nnode.id=1\nlisteners=CONTROLLER://{address}\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.voters=1@{address}\nlog.dirs=data\n",
            authority.certificate().display()
        );
        fs::write(shell.home.path().join(name), config)?;
    }
    shell.fails("ottla zk ls --tls-config distrusting", 3, "certificate")?;
    shell.fails("ottla zk ls", 3, "cannot connect to ZooKeeper")?;
    shell.run(r#"ottla zk create --tls-config trusting -p /cluster/id '{"id":"6XNTQ4fEQAaDabDiSpW6Rw"}'"#)?;
    shell.run("ottla zk create --tls-config trusting /config")?;
    create_protected(ensemble.address(1), "/config/users")?;

    let migrate = "ottla migrate-zookeeper --zookeeper 127.0.0.1:2181 --config trusting";
    for login in ["", "--digest admin:wrong"] {
        shell.fails(&format!("{migrate} {login}"), 1, "znode /config/users: ")?;
    }
    ensure!(!shell.home.path().join("data").exists(), "a failed migration has created the log directory");
    shell.run(&format!("OTTLA_ZOOKEEPER_DIGEST=admin:secret {migrate} && ottla info -c trusting")).map(drop)
}

/// Creates a znode for `admin:secret` alone, which Ottla's client cannot do.
fn create_protected(server: SocketAddr, path: &str) -> Result<()> {
    let mut frames = Vec::new();
    let password = &[0; 16];
    write_frame(
        &mut frames,
        &ConnectRequest { last_zxid_seen: 0, timeout_ms: 30_000, session_id: 0, password, read_only: None },
    );
    Request::Auth { kind: 0, scheme: "digest", secret: Credentials(b"admin:secret") }
        .write(xid::AUTH, &mut frames);
    let acl = vec![Acl { scheme: "auth", ..Acl::OPEN }];
    Request::Create { path, data: None, acl, flags: flags::PERSISTENT }.write(1, &mut frames);
    let (mut stream, mut rest) = (TcpStream::connect(server)?, frames.as_slice());
    while let Some((body, after)) = split_frame(rest, frames.len())? {
        stream.write_all(&rest[..4 + body.len()])?;
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize])?;
        rest = after;
    }
    Ok(())
}
