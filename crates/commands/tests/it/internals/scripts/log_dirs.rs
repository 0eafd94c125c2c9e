use std::collections::BTreeSet;

use ottla_client::admin::LogDir;
use ottla_client::model::ErrorCode;
use ottla_commands::internals::to_json;

#[test]
fn offline_directory_has_the_class_of_javas_exception() {
    let error_code = ErrorCode::KafkaStorageError as i16;
    let offline = LogDir { error_code, log_dir: "/d".into(), ..LogDir::default() };
    assert_eq!(
        to_json(&offline, &BTreeSet::new()).to_string(),
        r#"{"partitions":[],"error":"org.apache.kafka.common.errors.KafkaStorageException","logDir":"/d"}"#
    );
}
