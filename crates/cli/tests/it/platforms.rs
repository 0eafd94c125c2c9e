//! What differs most between processors: codecs, checksums and TLS. `cargo xtask cross` runs this with an ARM node.

use rustix::process::Signal;

use crate::node::{Home, Node};
use crate::{node_binary, stdout};

#[test]
fn records_of_every_codec_pass_tls_and_survive_a_kill() {
    let home = Home::new();
    let start = || {
        let mut command = crate::process(&node_binary());
        command.args("dev --port 0 --tls --security-dir security --ready-file ready".split(' '));
        Node::spawn(command.current_dir(home.path()))
    };
    // `$other` is the node's build, so each build reads what the other has written.
    let run = |script: &str| {
        let script = format!(
            "set -e; for _ in $(seq 3000); do [ -e ready ] || sleep 0.02; done; other=$1
             export OTTLA_BOOTSTRAP=$(cat ready) OTTLA_CLIENT_CONFIG=security/client.properties; rm ready; {script}"
        );
        let output = home.shell(&script).args(["sh", &node_binary()]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        stdout(&output).to_owned()
    };
    let mut node = start();
    run("ottla topics create t -p 1
         for codec in none gzip snappy lz4 zstd; do
             seq 500 | ottla produce t -z $codec; seq 500 | \"$other\" produce t -z $codec
         done");
    assert!(!node.stop(Signal::KILL).success());
    let mut node = start();
    let expected = String::from_iter((1..=500).map(|number| format!("{number}\n"))).repeat(20);
    assert!(run("ottla consume t -e; \"$other\" consume t -e") == expected);
    assert!(node.stop(Signal::TERM).success());
}
