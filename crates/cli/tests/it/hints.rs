//! The advice for misspelt names, misplaced options and denied consumers.

use ottla_client::blocking::block_on;
use ottla_testing::TestBroker;

use crate::commands::{file, prints, remarks, run};
use crate::remarks::with_topic;
use crate::{ottla, stderr};

#[test]
fn misspelt_topic_or_group_gets_the_similar_name() {
    let (_broker, bootstrap) = with_topic();
    prints(&bootstrap, "topics create orders");
    prints(&bootstrap, "groups reset billing orders --to-earliest --yes");
    for words in ["topics describe ordrs", "consume ordrs", "produce ordrs --value v", "offsets ordrs"] {
        remarks(&bootstrap, words, 1, "UNKNOWN_TOPIC_OR_PARTITION (3)\nhint: did you mean orders?\n");
    }
    remarks(
        &bootstrap,
        "groups describe biling",
        1,
        "GROUP_ID_NOT_FOUND (69)\nhint: did you mean billing?\n",
    );
    assert!(!stderr(&run(&bootstrap, "topics describe payments")).contains("hint"));
}

#[test]
fn unknown_config_gets_the_similar_name_or_the_command_that_was_meant() {
    let (_broker, bootstrap) = with_topic();
    for (words, code, hint) in [
        ("topics set t retention.msec=1", 1, "hint: did you mean retention.ms?"),
        ("topics create u --config retention.msec=1", 1, "hint: did you mean retention.ms?"),
        ("topics set t log.retension.hours=1", 1, "retention.ms? log.retention.hours is a config of brokers"),
        ("topics set t replication.factor=2", 1, "`ottla reassign generate t -r 2`"),
        ("topics set t partitions=4", 1, "`ottla topics grow t -p 4`"),
        ("topics create u --config replication.factor=2", 1, "is not a config; use -r 2"),
        ("configs set group g share.isolation.levl=x", 1, "hint: did you mean share.isolation.level?"),
        (
            "configs set broker 1 log.retension.hours=1",
            0,
            "not a known config; did you mean log.retention.hours?",
        ),
    ] {
        remarks(&bootstrap, words, code, hint);
    }
    assert!(!stderr(&run(&bootstrap, "topics set t segment.ms=x")).contains("hint"));
}

#[test]
fn misspelt_config_in_the_file_of_a_node_gets_the_similar_name() {
    let plain = include_str!("../../testdata/input/server/plain.properties");
    let properties = file(&format!("{plain}\nlog.retension.hours=1\n"));
    let output = ottla(["server".as_ref(), "--check".as_ref(), properties.path().as_os_str()]);
    assert!(stderr(&output).contains("is ignored; did you mean log.retention.hours?"), "{}", stderr(&output));
}

#[test]
fn option_of_another_command_is_not_suggested_as_a_value() {
    for (words, tip) in [
        ("topics describe t --key k", "`ottla produce`"),
        ("groups describe --all", "without a name, `list` and `describe` show everything"),
        ("topics delete t --dry-run", "this command has no dry run"),
        ("topics delete t --dry-run", "`ottla groups reset`"),
    ] {
        let output = ottla(words.split(' '));
        assert_eq!(output.status.code(), Some(2));
        assert!(stderr(&output).contains(tip) && !stderr(&output).contains("'-- --"), "{}", stderr(&output));
    }
}

#[test]
fn denied_consumer_learns_the_missing_acl_and_no_hidden_name() {
    let broker = block_on(TestBroker::builder().user("alice", "wonder").authorizer().start());
    let [admin, alice] = ["admin", "alice"].map(|user| broker.client_file(user).display().to_string());
    let bootstrap = broker.bootstrap_servers();
    let as_admin = |words: &str| prints(&bootstrap, &format!("{words} -c {admin}"));
    let error_of_alice = |words: &str| {
        let output = run(&bootstrap, &format!("{words} -c {alice}"));
        assert_eq!(output.status.code(), Some(1), "{words}");
        stderr(&output).to_owned()
    };
    as_admin("topics create orders-1 secrets");
    as_admin("produce orders-1 --value v");
    as_admin("groups reset hidden secrets --to-earliest --yes");
    as_admin("acls add alice -o describe --topic orders-1 --topic secret");
    for words in ["topics describe secret", "groups describe hiden"] {
        let error = error_of_alice(words);
        assert!(error.contains("does not exist") && !error.contains("did you mean"), "{error}");
    }
    for (words, resource) in [
        ("consume orders-1 -n 1", "topic orders-1: TOPIC_AUTHORIZATION_FAILED"),
        ("consume orders-1 -n 1 --group billing", "group billing: GROUP_AUTHORIZATION_FAILED"),
    ] {
        let error = error_of_alice(words);
        assert!(error.starts_with(&format!("error: User:alice is denied READ on {resource}")), "{error}");
        as_admin(error.split_once("`ottla ").unwrap().1.trim_end().trim_end_matches('`'));
        assert_eq!(prints(&bootstrap, &format!("{words} -c {alice}")), "v\n");
    }
    let error = error_of_alice("consume orders-1 --share --group queue");
    assert!(error.contains("READ on group queue"), "{error}");
}
