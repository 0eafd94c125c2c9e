use ottla_commands::connect::Options;
use ottla_commands::internals::{CONTROLLERS, SERVERS, with_port};
use ottla_commands::table::Format;

fn options(bootstrap: Option<&str>, settings: &[&str]) -> Options {
    Options {
        bootstrap: bootstrap.map(str::to_owned),
        bootstrap_controller: None,
        bootstrap_default: "d:1".into(),
        client_config: None,
        settings: settings.iter().map(|setting| setting.to_string()).collect(),
        output: Format::Table,
        verbose: false,
        quiet: false,
    }
}

#[test]
fn options_override_configs_and_configs_override_defaults() {
    let config = options(None, &[]).config(&[], &[("acks", "1")]).unwrap();
    assert_eq!((config.text("bootstrap.servers"), config.text("acks")), ("d:1", "1"));
    let config =
        options(Some("a:1"), &["bootstrap.servers=b:1", "acks=0"]).config(&[], &[("acks", "1")]).unwrap();
    assert_eq!((config.text("bootstrap.servers"), config.text("acks")), ("a:1", "0"));
    assert_eq!(
        options(None, &["bootstrap.servers=b:1"]).config(&[], &[]).unwrap().text("bootstrap.servers"),
        "b:1"
    );
}

#[test]
fn config_file_may_contain_java_only_and_overridden_configs() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "acks=1\nkey.serializer=org.apache.StringSerializer\nlinger.ms=soon\n").unwrap();
    let config = |settings: &[&str]| {
        let options = Options { client_config: Some(file.path().to_owned()), ..options(None, settings) };
        options.config(&[ottla_client::config::PRODUCER], &[])
    };
    assert_eq!(config(&["linger.ms=1"]).unwrap().text("acks"), "1");
    assert_eq!(ottla_commands::exit::code(&config(&[]).unwrap_err()), 2);
}

#[test]
fn controllers_are_rejected_by_commands_that_need_brokers() {
    let options =
        Options { bootstrap_controller: Some("c:1".into()), ..options(None, &["bootstrap.servers=b:1"]) };
    let config = options.config_anywhere(&[], &[]).unwrap();
    assert_eq!((config.text("bootstrap.controllers"), config.text("bootstrap.servers")), ("c:1", ""));
    assert_eq!(ottla_commands::exit::code(&options.config(&[], &[]).unwrap_err()), 2);
}

#[test]
fn host_without_a_port_gets_the_usual_one() {
    assert_eq!(
        with_port("a, b:1,SSL://10.0.0.1,[::1]", SERVERS),
        "a:9092,b:1,SSL://10.0.0.1:9092,[::1]:9092"
    );
    assert_eq!(with_port("a", CONTROLLERS), "a:9093");
    for unchanged in ["", "9092", "a:", "${env:HOST}"] {
        assert_eq!(with_port(unchanged, SERVERS), unchanged);
    }
}

#[test]
fn invalid_configs_are_usage_errors() {
    for setting in ["acks", "acks=2", "akcs=1"] {
        let error = options(None, &[setting]).config(&[], &[]).unwrap_err();
        assert_eq!(ottla_commands::exit::code(&error), 2, "{error}");
    }
}
