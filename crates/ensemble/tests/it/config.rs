//! zoo.cfg.

use std::io;
use std::path::Path;

use ottla_ensemble::EnsembleConfig;

const BASE: &str = "dataDir=/data\nclientPort=2181\n";

/// Returns the warnings, or the error.
fn load(text: &str, jvm_flags: &str) -> Result<Vec<String>, String> {
    let read = |path: &Path| match path.to_str().unwrap() {
        "zoo.cfg" => Ok(text.to_owned()),
        "/data/myid" => Ok("2\n".to_owned()),
        "dynamic" => Ok("server.1=[::1]:2888:3888;2181\nserver.2=b:2888:3888:participant;b:2181".to_owned()),
        _ => Err(io::ErrorKind::NotFound.into()),
    };
    let loaded = EnsembleConfig::load_with(Path::new("zoo.cfg"), jvm_flags, &read);
    loaded.map(|(_, warnings)| warnings).map_err(|error| error.to_string())
}

#[test]
fn usual_files_load_and_unknown_configs_only_warn() {
    let sample =
        "tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\nautopurge.purgeInterval=1\n";
    assert_eq!(load(&format!("{BASE}{sample}skipACL=no"), "-Xmx1g -Djute.maxbuffer=0x400000"), Ok(vec![]));
    assert_eq!(load("dataDir=/data\ndynamicConfigFile=dynamic", ""), Ok(vec![]));
    assert_eq!(load(&format!("{BASE}forceSync=no"), ""), Ok(vec!["forceSync is ignored".into()]));
    assert!(load(BASE, "-Djute.maxbuffer=50000000").unwrap()[0].contains("lowered to its limit of 4194304"));
}

#[test]
fn unsupported_protection_stops_the_start() {
    for line in [
        "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "requireClientAuthScheme=sasl",
        "sessionRequireClientSASLAuth=true",
        "quorum.auth.enableSasl=true",
        "kerberos.removeHostFromPrincipal=true",
        "enforce.auth.enabled=true",
        "ssl.crl=true",
        "ssl.quorum.context.supplier.class=Supplier",
        "group.1=1:2:3",
    ] {
        let name = line.split('=').next().unwrap();
        for error in [load(&format!("{BASE}{line}"), ""), load(BASE, &format!("-Dzookeeper.{line}"))] {
            assert!(error.unwrap_err().starts_with(&format!("{name}: ")), "{line}");
        }
    }
    assert!(load(BASE, "-Djava.security.auth.login.config=jaas.conf").unwrap_err().contains("SASL"));
}

#[test]
fn invalid_config_is_named() {
    for (lines, expected) in [
        ("dataDir=", "dataDir: must be set"),
        ("clientPort=", "clientPort: must be set"),
        ("tickTime=soon", "tickTime: \"soon\" is not a number"),
        ("minSessionTimeout=99999", "minSessionTimeout: must not be larger"),
        ("server.1=a:2888", "server.1: expected HOST:PORT:PORT"),
        ("server.1=a:1:2\nserver.3=b:1:2", "/data/myid: \"2\" is not the N of any server.N line"),
        ("server.1=a:1:2:observer", "server.N: all servers are observers"),
        ("secureClientPort=2281", "ssl.keyStore.location: must be set"),
        ("dynamicConfigFile=gone", "gone: "),
    ] {
        let error = load(&format!("{BASE}{lines}"), "").unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}
