//! What the tasks, and the parts of `cargo xtask ci`, need from the machine, and how to check for it.

use std::process::{Command, Stdio};

/// A prerequisite of a part.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Prerequisite {
    /// A program in `PATH`.
    Program(&'static str),
    /// A description, and a shell command that succeeds if the prerequisite is met.
    Probe(&'static str, &'static str),
}

use Prerequisite::{Probe, Program};

/// The privileges of the superuser.
pub const ROOT: Prerequisite = Probe("root", "test \"$(id -u)\" = 0");

/// For running a command with an ordinary user's limits.
pub const LIMITS: &[Prerequisite] = &[Program("prlimit"), Program("setpriv")];

/// For the black-box tests with foreign clients.
pub const CLIENTS: &[Prerequisite] = &[
    Program("java"),
    Program("javac"),
    Program("keytool"),
    Program("openssl"),
    Program("mvn"),
    Probe("Python 3 with venv", "python3 -c 'import ensurepip'"),
    Probe("Go 1.27 or later", "go -C crates/dev/e2e/clients/go list -m"),
    Program("node"),
    Program("npm"),
    Program("tsc"),
    Program("kcat"),
    Program("setpriv"),
    Program("script"),
];

/// For network namespaces, loop devices and builds of librdkafka.
pub const CLUSTERS: &[Prerequisite] = &[
    ROOT,
    Program("ip"),
    Program("nft"),
    Program("iptables"),
    Program("nsenter"),
    Program("mkfs.ext4"),
    Program("mkfs.xfs"),
    Program("g++"),
    Program("make"),
    Program("cmake"),
];

/// For Apache Kafka's integration tests, whose workers have their own namespaces.
pub const APACHE_TESTS: &[Prerequisite] = &[
    Program("java"),
    Program("javac"),
    Program("mvn"),
    Program("ip"),
    Program("setpriv"),
    Probe("the right to create namespaces (root)", "unshare --net --pid --fork --mount-proc true"),
];

/// For building Ottla with the feature `gssapi`.
pub const GSSAPI: &[Prerequisite] = &[
    Probe("the headers of GSSAPI (libkrb5-dev)", "cc -E -include gssapi/gssapi.h -x c /dev/null"),
    Probe("libclang (libclang-dev)", "ls /usr/lib/llvm-*/lib/libclang.so"),
];

/// For the black-box tests of Kerberos.
pub const KDC: &[Prerequisite] = &[
    Probe("a KDC (krb5-kdc)", "test -x /usr/sbin/krb5kdc"),
    Probe("kadmin.local (krb5-admin-server)", "test -x /usr/sbin/kadmin.local"),
];

/// For the black-box test of the metrics, the dashboard and the alert rules.
pub const PROMETHEUS: &[Prerequisite] = &[Program("prometheus"), Program("promtool")];

/// For the black-box tests of tiered storage.
pub const OBJECT_STORES: &[Prerequisite] = &[
    Probe("MinIO (minio-server on conda-forge)", "command -v minio"),
    Probe("Azurite (azurite on npm)", "command -v azurite-blob"),
];

/// For building the container image.
pub const IMAGE: &[Prerequisite] = &[
    Probe("bash-static", "test -x /bin/bash-static"),
    Probe("busybox-static", "test -x /bin/busybox && ! ldd /bin/busybox"),
    Probe("ca-certificates", "test -d /usr/share/ca-certificates/mozilla"),
];

/// For the black-box tests of the packages.
pub const PACKAGES: &[Prerequisite] = &[
    Program("curl"),
    Program("dpkg-deb"),
    Program("strip"),
    Program("systemd-analyze"),
    Program("umoci"),
    Probe("Helm (kubernetes-helm on conda-forge)", "helm version"),
    Probe(
        "Compose 2 or later (docker-compose on conda-forge)",
        "docker-compose config --help | grep -e --format",
    ),
];

/// For running Kubernetes. Its programs are installed on first use.
pub const KUBERNETES: &[Prerequisite] = &[
    Program("micromamba"),
    Program("apt-get"),
    Program("unshare"),
    Probe("cgroup v1", "test -d /sys/fs/cgroup/cpuacct"),
];

/// For the black-box tests of the console.
pub const CHROMIUM: &[Prerequisite] = &[Program("chromium"), Program("chromedriver")];

/// For building and running the tests of librdkafka.
pub const LIBRDKAFKA: &[Prerequisite] = &[
    Program("g++"),
    Program("make"),
    Program("python3"),
    Program("javac"),
    Program("mvn"),
    Program("setpriv"),
    Program("keytool"),
    Program("openssl"),
    Probe("the headers of OpenSSL (libssl-dev)", "g++ -E -include openssl/ssl.h -x c++ /dev/null"),
    Probe("the headers of zlib (zlib1g-dev)", "g++ -E -include zlib.h -x c++ /dev/null"),
    Probe("the headers of zstd (libzstd-dev)", "g++ -E -include zstd.h -x c++ /dev/null"),
    Probe("RapidJSON (rapidjson-dev)", "g++ -E -include rapidjson/schema.h -x c++ /dev/null"),
];

impl Prerequisite {
    pub fn name(self) -> &'static str {
        match self {
            Program(name) | Probe(name, _) => name,
        }
    }

    pub fn is_met(self) -> bool {
        let script = match self {
            Program(name) => format!("command -v {name}"),
            Probe(_, script) => script.to_owned(),
        };
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).current_dir(crate::command::root());
        shell.stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok_and(|status| status.success())
    }
}
