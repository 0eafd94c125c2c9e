//! Checks that a protection is applied or stops the start, and that other mistakes do not stop it.

use std::fs;

use ottla_metadata::configs;
use ottla_server::config::{DEFAULT_PROPERTIES, ServerConfig, check_system_properties};
use ottla_server::internals::{ALIASES, RESTRICTIONS};
use ottla_settings::SystemProperties;

const SECURED: &str = "listeners=PLAINTEXT://:1,CONTROLLER://:2,EXTERNAL://:3,SASL_IN://:4\n\
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,EXTERNAL:SSL,SASL_IN:SASL_SSL\n\
    config.providers=env\nconfig.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
    ssl.key.password=p\n";

/// Loads a file with TLS and SASL listeners, and then `lines`.
fn load(lines: &str) -> Result<ServerConfig, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("{DEFAULT_PROPERTIES}{SECURED}{lines}")).unwrap();
    ottla_server::config::load(Some(file.path()), &[])
        .map(|(config, _)| config)
        .map_err(|error| error.to_string())
}

fn value(lines: &str, name: &str) -> Option<String> {
    load(lines).unwrap().static_broker.get(name).map(ToString::to_string)
}

#[test]
fn every_listed_protection_is_a_config() {
    for name in RESTRICTIONS.iter().chain(ALIASES.iter().map(|(_, right)| right)) {
        assert!(configs::broker(name).is_some(), "{name}");
    }
}

#[test]
fn name_with_other_case_or_punctuation_is_applied() {
    for (written, right) in [
        ("listener.name.EXTERNAL.ssl.client.auth", "listener.name.external.ssl.client.auth"),
        ("listener.name.sasl-in.ssl.keystore.type", "listener.name.sasl_in.ssl.keystore.type"),
        ("listener.name.sasl_in.PLAIN.sasl.jaas.config", "listener.name.sasl_in.plain.sasl.jaas.config"),
        (
            "listener.name.sasl.in.scram.sha.256.sasl.jaas.config",
            "listener.name.sasl_in.scram-sha-256.sasl.jaas.config",
        ),
        ("SSL_CLIENT_AUTH", "ssl.client.auth"),
    ] {
        assert_eq!(value(&format!("{written}=required"), right).as_deref(), Some("required"), "{written}");
    }
}

#[test]
fn misspelt_protection_stops_the_start_with_its_line_and_right_name() {
    for (line, right) in [
        ("authoriser.class.name=x", "authorizer.class.name"),
        ("ssl.client.authentication=REQUIRED", "ssl.client.auth"),
        ("ssl.ca.location=ca.pem", "ssl.truststore.location"),
        ("listener.name.extrenal.ssl.client.auth=required", "listener.name.external.ssl.client.auth"),
        ("listeners.name.external.ssl.client.auth=required", "listener.name.external.ssl.client.auth"),
        ("listener.name.ssl.ssl.client.auth=required", "listener.name.external.ssl.client.auth"),
        ("SSL.client.auth=required\nssl.client.auth=none", "ssl.client.auth"),
        ("config.providers.env.allowlist.pattern=A", "config.providers.env.param.allowlist.pattern"),
        ("Log.Dirs=/data", "log.dirs"),
        ("metadata.log.dirs=/data", "metadata.log.dir"),
    ] {
        let (name, error) = (line.split('=').next().unwrap(), load(line).unwrap_err());
        assert!(
            error.contains(&format!(", line 18: {name}: this name has no effect; write {right},")),
            "{error}"
        );
    }
    assert!(load("ssl.ocsp.enable=true").unwrap_err().contains("OCSP is not supported"));
}

#[test]
fn misspelling_that_loses_no_protection_is_ignored() {
    for lines in [
        "num.partition=3\nlogs.dir=/var/log\nsasl.mechanism=PLAIN\nssl.client.auht=none",
        "listener.name.internal.ssl.client.auth=required\nlistener.name.external2.ssl.client.auth=required",
        "ssl.client.auth=required\nssl.client.auht=required",
        "ssl.client.auth=required\nlistener.name.EXTERNAL.ssl.client.auth=none",
    ] {
        assert_eq!(value(lines, "listener.name.external.ssl.client.auth"), None, "{lines}");
    }
    assert!(ottla_server::config::load(None, &["ssl.client.auht=required".to_owned()]).is_ok());
}

#[test]
fn reference_never_becomes_a_secret() {
    const KEY: &str = "delegation.token.secret.key";
    let with =
        |pattern: &str, line: &str| format!("config.providers.env.param.allowlist.pattern={pattern}\n{line}");
    assert_eq!(value(&with("^(?!AWS_).*", &format!("{KEY}=${{env:PATH}}")), KEY), std::env::var("PATH").ok());
    assert_eq!(value(&format!("{KEY}=a${{b}}c"), KEY).as_deref(), Some("a${b}c"));
    for (pattern, line, expected) in [
        ("(", "", "line 18: config.providers.env.param.allowlist.pattern: invalid"),
        ("A", "delegation.token.secret.key=${env:PATH}", "does not match allowlist.pattern"),
        (
            "A",
            "listener.name.SASL_IN.plain.sasl.jaas.config=M required user_a=\"${file:/a:b}\";",
            "names no provider",
        ),
        ("A", "log.dirs=/data/${env:PATH}", "log.dirs: nothing has replaced"),
    ] {
        let error = load(&with(pattern, line)).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn directory_loses_quotes_and_comment_unless_it_is_formatted_with_them() {
    for written in ["\"a,b\"", "'a', 'b'", "a,b # one, two"] {
        assert_eq!(value(&format!("log.dirs={written}"), "log.dirs").as_deref(), Some("a,b"));
    }
    let dir = tempfile::tempdir().unwrap();
    let odd = dir.path().join("data # old");
    fs::create_dir(&odd).unwrap();
    let line = format!("metadata.log.dir={}", odd.display());
    assert_eq!(load(&line).unwrap().metadata_log_dir, dir.path().join("data"));
    fs::write(odd.join("meta.properties"), "").unwrap();
    assert_eq!(load(&line).unwrap().metadata_log_dir, odd);
}

#[test]
fn log_dir_overrides_the_built_in_directory() {
    assert!(
        ottla_server::config::load(None, &["log.dir=own".to_owned()]).unwrap().0.log_dirs[0].ends_with("own")
    );
}

#[test]
fn protection_among_the_jvm_options_stops_the_start() {
    let check =
        |lines, options| check_system_properties(&load(lines).unwrap(), &SystemProperties::parse(options));
    for option in ["-Dssl.client.auth=required", "-Dorg.apache.kafka.automatic.config.providers=none"] {
        let error = check("", option).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("KAFKA_OPTS: {}: ", option[2..].split('=').next().unwrap())),
            "{error}"
        );
    }
    assert_eq!(
        check("ssl.client.auth=required", "-Dssl.client.auth=required -Dlog.dir=/var/log"),
        Ok(vec![])
    );
}

#[test]
fn misplaced_or_invalid_config_of_groups_policies_and_iam_stops_the_start() {
    for (line, expected) in [
        ("sasl.oauthbearer.group.claim.name=groups", "write sasl.oauthbearer.groups.claim.name"),
        (
            "listener.name.sasl_in.sasl.oauthbearer.groups.claim=groups",
            "sasl_in.sasl.oauthbearer.groups.claim.name",
        ),
        ("sasl.oauthbearer.groups.prefx=a", "write sasl.oauthbearer.groups.prefix"),
        (
            "listener.name.sasl_in.oauth.check.audience=true\n\
             listener.name.sasl_in.oauthbearer.sasl.server.callback.handler.class=\
             io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler",
            "move it into the listener's JAAS entry",
        ),
        ("mirror.aws.allowed.host=a", "write mirror.aws.allowed.hosts"),
        ("mirror.aws.allowed.hosts=(", "invalid regular expression"),
        ("topic.policies.prod.delete=deny", "ottla configs set broker default"),
        ("topic.policy.prod.delete=deny", "ottla configs set broker default"),
        ("create.topic.policy.class.name=x.Policy", "topic.policies"),
    ] {
        let error = load(line).map(drop).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn node_that_is_only_a_broker_starts_with_policy_classes_and_strimzis_principal_builder() {
    let builder = "principal.builder.class=io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder";
    let overrides = format!(
        "process.roles=broker listeners=PLAINTEXT://127.0.0.1:1 {builder} listener.name.plaintext.{builder} \
         create.topic.policy.class.name=x.Policy alter.config.policy.class.name=x.Policy"
    );
    let (_, warnings) =
        ottla_server::config::load(None, &Vec::from_iter(overrides.split(' ').map(String::from))).unwrap();
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings.iter().all(|it| it.contains("policy.class.name is ignored")), "{warnings:?}");
}

#[test]
fn protection_behind_a_prefix_that_is_not_read_stops_the_start_unless_it_is_a_plugins() {
    for (name, value) in [
        ("oauthbearer.sasl.oauthbearer.groups.claim.name", "groups"),
        ("my.sasl.oauthbearer.expected.audience", "kafka"),
        ("ssl.ssl.client.auth", "required"),
        ("server.ssl.truststore.location", "/trusted"),
    ] {
        let error = load(&format!("{name}={value}")).map(drop).unwrap_err();
        assert!(error.contains(&format!("write {}", name.split_once('.').unwrap().1)), "{error}");
    }
    for name in [
        "listener.name.sasl.oauthbearer.groups.claim.name",
        "listener.name.oauthbearer.sasl.oauthbearer.groups.claim.name",
        "listener.name.external.oauth.sasl.oauthbearer.groups.claim.name",
        "confluent.sasl.oauthbearer.groups.claim.name",
        "external.ssl.truststore.location",
        "listener.name.external.sasl_ssl.ssl.client.auth",
    ] {
        let error = load(&format!("{name}=value")).map(drop).expect_err(name);
        assert!(error.contains(&format!("{name}: ")), "{error}");
    }
    for harmless in [
        "cruise.control.metrics.reporter.ssl.truststore.location=/trusted",
        "confluent.metadata.server.ssl.client.auth=required",
        "listener.name.elsewhere.ssl.client.auth=required",
        "ssl.ssl.client.auth=required\nssl.client.auth=required",
    ] {
        load(harmless).unwrap();
    }
}
