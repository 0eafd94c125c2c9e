//! zoo.cfg.

use std::io;
use std::path::Path;

use ottla_ensemble::EnsembleConfig;

const BASE: &str = "dataDir=/data\nclientPort=2181\n";

/// Returns the warnings, or the error.
fn load(text: &str, jvm_flags: &str) -> Result<Vec<String>, String> {
    load_beside("", text, jvm_flags).map(|(_, warnings)| warnings)
}

/// Loads a `zoo.cfg` that has `script` as its `java.env`, and returns the config as text.
fn load_beside(script: &str, text: &str, jvm_flags: &str) -> Result<(String, Vec<String>), String> {
    let read = |path: &Path| match path.file_name().unwrap().to_str().unwrap() {
        "java.env" => Ok(script.to_owned()),
        "sourced" => Ok("JVMFLAGS=-Dzookeeper.enforce.auth.enabled=true".to_owned()),
        "broker.jaas" => Ok("KafkaServer { A required; }; Client { B required; };".to_owned()),
        "jaas.conf" => Ok("Server { A required; };".to_owned()),
        "zoo.cfg" => Ok(text.to_owned()),
        "myid" => Ok("2\r\n# the second\n".to_owned()),
        "dynamic" => Ok("server.1=[::1]:2888:3888;2181\nserver.2=b:2888:3888:participant;b:2181".to_owned()),
        _ => Err(io::ErrorKind::NotFound.into()),
    };
    let loaded = EnsembleConfig::load_with(Path::new("zoo.cfg"), jvm_flags, &read);
    loaded.map(|(config, warnings)| (format!("{config:?}"), warnings)).map_err(|error| error.to_string())
}

#[test]
fn usual_files_load_and_unknown_configs_only_warn() {
    let sample =
        "tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\nautopurge.purgeInterval=1\n";
    assert_eq!(load(&format!("{BASE}{sample}skipACL=no"), "-Xmx1g -Djute.maxbuffer=0x400000"), Ok(vec![]));
    assert_eq!(load("dataDir=/data\ndynamicConfigFile=dynamic", ""), Ok(vec![]));
    assert_eq!(load(&format!("{BASE}forceSync=no"), ""), Ok(vec!["forceSync is ignored".into()]));
    assert_eq!(
        load(BASE, "-Dzookeeper.skipACL=yes").unwrap(),
        ["KAFKA_OPTS: skipACL is not supported and is ignored"]
    );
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
        "DigestAuthenticationProvider.enabled=false",
        "zookeeper.sessionRequireClientSASLAuth=true",
        "enforce.auth.enable=true",
        "ssl.authProvider=own",
        "ssl.clientHostnameVerification=true",
        "clientPortAdress=127.0.0.1",
        "datalogdir=/log",
        "sslquorum=true",
        "db.autocreate=false",
    ] {
        let name = line.split('=').next().unwrap();
        let option = format!("-Dzookeeper.{line}");
        for (source, error) in [
            ("zoo.cfg, line 3", load(&format!("{BASE}{line}"), "").unwrap_err()),
            ("KAFKA_OPTS", load(BASE, &option).unwrap_err()),
            ("java.env", load_beside(&format!("JVMFLAGS={option}"), BASE, "").unwrap_err()),
        ] {
            assert!(error.starts_with(&format!("{source}: {name}: ")), "{error}");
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
        ("server.3232235777=a:1:2", "server.3232235777: the server id must be a number from 0 to 2147483647"),
        ("dataDir=/no/such/volume\ndatadir.autocreate=false", "zoo.cfg, line 4: datadir.autocreate: "),
        ("dynamicConfigFile=gone", "gone: "),
    ] {
        let error = load(&format!("{BASE}{lines}"), "").unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn protection_is_found_in_any_form_of_a_script() {
    for script in [
        "# it's secured\r\nexport SERVER_JVMFLAGS=\"$SERVER_JVMFLAGS -Xmx1g \\\r\n  OPTION=true\"",
        "AUTH='OPTION=true'; JVMFLAGS+=\" ${AUTH}\"",
        "JVMFLAGS=${JVMFLAGS:-\"OPTION=true\"}",
        "JVMFLAGS=\"OPTION=$(cat switch)\"",
        "if secure; then JVMFLAGS=OPTION=true; else JVMFLAGS=OPTION=false; fi",
        "flags=(-Xmx1g OPTION=true)",
        ". \"$(dirname \"$0\")/sourced\"",
    ] {
        let error =
            load_beside(&script.replace("OPTION", "-Dzookeeper.enforce.auth.enabled"), BASE, "").unwrap_err();
        assert!(error.contains(": enforce.auth.enabled: "), "{script}: {error}");
    }
}

#[test]
fn script_applies_the_options_of_the_server_only() {
    let script = "# JVMFLAGS=-Dzookeeper.enforce.auth.enabled=true\n\
        CLIENT_JVMFLAGS='-Xmx1g -Djava.security.auth.login.config=jaas.conf'\n\
        WORDS=ruok\nJVMFLAGS=\"-Dzookeeper.4lw.commands.whitelist=$WORDS\"";
    assert_eq!(
        load_beside(script, BASE, "").unwrap(),
        load_beside("", &format!("{BASE}4lw.commands.whitelist=ruok"), "").unwrap()
    );
}

#[test]
fn value_that_asks_for_nothing_new_is_accepted() {
    let lines = "ssl.sslProvider=JDK\nssl.authProvider=x509\nssl.quorum.allowReverseDnsLookup=true\nssl.quorum.ocsp=false\n\
        DigestAuthenticationProvider.digestAlg=SHA1\nDigestAuthenticationProvider.enabled=true\nmaxCnxns=-1\n\
        maxClientCnxns=-1\nstandaloneEnabled=false\nserver.2=a:1:2;";
    assert_eq!(load(&format!("{BASE}{lines}"), "-Djava.security.auth.login.config=broker.jaas"), Ok(vec![]));
    assert!(load(BASE, "-Djute.maxbuffer=4M").unwrap()[0].contains("; using "));
    assert_eq!(
        load(&format!("{BASE}dataDir='/data' # volume"), "").unwrap(),
        ["dataDir: reading '/data' # volume as /data"]
    );
}

#[test]
fn member_binds_its_own_client_address_and_rejects_a_contradiction() {
    let load = |own: &str, line: &str| {
        load_beside("", &format!("{BASE}server.1=a:1:2\nserver.2=b:1:2;{own}\n{line}"), "")
    };
    for (own, line) in [
        ("127.0.0.1:2181", ""),
        ("127.0.0.1:2181", "clientPortAddress=::"),
        ("2181", "clientPortAddress=127.0.0.1"),
    ] {
        let (config, _) = load(own, line).unwrap();
        assert!(
            config.contains(r#"client_listener: Some(HostPort { host: "127.0.0.1", port: 2181 })"#),
            "{config}"
        );
    }
    for line in ["clientPort=2182", "clientPortAddress=127.0.0.2"] {
        assert!(load("127.0.0.1:2181", line).unwrap_err().ends_with("127.0.0.1:2181 in server.2"));
    }
}
