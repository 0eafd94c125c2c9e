use ottla_admin::reassign::Assignment;
use ottla_admin::reassign::file::{Dialect, FileError, ReassignmentFile, parse_topics, to_json};
use ottla_admin::reassign::log_dirs::Placement;
use ottla_model::TopicPartition;

fn target(text: &str, dialect: Dialect) -> Result<Assignment, FileError> {
    ReassignmentFile::parse(text, dialect)?.target()
}

#[test]
fn file_with_log_dirs_round_trips() {
    let text = r#"{"version":1,"partitions":[{"topic":"a","partition":0,"replicas":[1,2],"log_dirs":["any","/d"]}]}"#;
    let file = ReassignmentFile::parse(text, Dialect::Apache).unwrap();
    assert_eq!(file.partitions, [(TopicPartition::new("a", 0), vec![1, 2])]);
    assert_eq!(file.log_dirs[&(2, TopicPartition::new("a", 0))], "/d");
    assert_eq!(to_json(&file.target().unwrap(), Some(&file.log_dirs)).to_string(), text);
}

#[test]
fn version_is_optional_and_text_after_the_document_is_ignored() {
    let text = r#"{"partitions":[{"topic":"a","partition":0,"replicas":[1]}],"topics":[{"topic":"a"}]} Next"#;
    for dialect in [Dialect::Apache, Dialect::BrokersOnly] {
        assert_eq!(target(text, dialect), Ok(Assignment::from([(TopicPartition::new("a", 0), vec![1])])));
    }
    assert_eq!(parse_topics(text), Ok(vec!["a".to_owned()]));
}

#[test]
fn invalid_files_are_rejected_with_apache_messages() {
    let message = |text| target(text, Dialect::Apache).unwrap_err().to_string();
    assert_eq!(message(r#"{"version":2}"#), "Not supported version field value 2");
    assert_eq!(
        message(r#"{"partitions":[{"topic":"a","partition":0,"replicas":[1],"log_dirs":[]}]}"#),
        "Size of replicas list [1] is different from size of log dirs list [] for partition a-0"
    );
    assert_eq!(
        message(r#"{"partitions":[{"topic":"a","partition":0,"replicas":[1,1]}]}"#),
        "Partition replica lists may not contain duplicate entries: a-0 contains multiple entries for 1"
    );
    assert_eq!(
        parse_topics(r#"{"topics":[{"topic":"a"},{"topic":"a"}]}"#).unwrap_err().to_string(),
        "List of topics to reassign contains duplicate entries: [a]"
    );
}

#[test]
fn brokers_only_dialect_rejects_log_dirs_and_invalid_files() {
    let plan =
        Assignment::from([(TopicPartition::new("a", 0), vec![1, 2]), (TopicPartition::new("a", 1), vec![2])]);
    for log_dirs in [None, Some(&Placement::new())] {
        assert_eq!(target(&to_json(&plan, log_dirs).to_string(), Dialect::BrokersOnly).unwrap(), plan);
    }
    for invalid in [
        "",
        "[]",
        r#"{"version":2,"partitions":[]}"#,
        r#"{"version":1,"partitions":[]}"#,
        r#"{"version":1,"partitions":[{"topic":"a","partition":0}]}"#,
        r#"{"version":1,"partitions":[{"topic":"a","partition":0,"replicas":[1,1]}]}"#,
        r#"{"version":1,"partitions":[{"topic":"a","partition":0,"replicas":[1],"log_dirs":["/data"]}]}"#,
    ] {
        assert!(target(invalid, Dialect::BrokersOnly).is_err(), "{invalid}");
    }
}
