mod voters;

use ottla_admin::internals::log_directory;
use ottla_client::admin::LogDir;
use ottla_model::NodeId;

#[test]
fn log_directory_is_reported_only_if_it_is_offline_or_nearly_full() {
    let note = |error_code, total_bytes, usable_bytes| {
        let directory =
            LogDir { log_dir: "/a\n".into(), error_code, total_bytes, usable_bytes, ..Default::default() };
        log_directory(NodeId(1), &directory)
    };
    assert!(note(56, -1, -1).unwrap().starts_with("log directory /a\\n of broker 1 is offline"));
    assert!(note(0, 1 << 30, 4096).unwrap().contains("is nearly full"));
    assert_eq!([note(0, -1, -1), note(0, 64 << 20, 32 << 20), note(0, 1 << 40, 1 << 30)], [None, None, None]);
}
