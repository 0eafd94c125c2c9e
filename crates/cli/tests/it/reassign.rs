//! The plans of `ottla reassign generate` and `kafka-reassign-partitions --generate`.

use ottla_client::blocking::block_on;
use ottla_testing::TestCluster;
use serde_json::{Value, json};

use crate::commands::{file, prints, remarks};

#[test]
fn plans_leave_out_a_cordoned_broker() {
    let mut cluster = block_on(TestCluster::of(2, |_, broker| broker));
    let bootstrap = cluster.broker(2).bootstrap_servers();
    prints(&bootstrap, "topics create t --assignment 1,1,1,2");
    prints(&bootstrap, "configs set broker 2 cordoned.log.dirs=*");
    let topics = file(r#"{"version":1,"topics":[{"topic":"t"}]}"#);
    let script = format!(
        "kafka-reassign-partitions --bootstrap-server {bootstrap} --generate --broker-list 1,2 \
         --topics-to-move-json-file {}",
        topics.path().display()
    );
    for words in ["reassign generate t", "reassign generate t --brokers 1,2", &script] {
        let printed = remarks(&bootstrap, words, 0, "broker 2 is cordoned");
        let plan: Value = serde_json::from_str(printed.rsplit("configuration\n").next().unwrap()).unwrap();
        let replicas = plan["partitions"].as_array().unwrap().iter().map(|it| it["replicas"].clone());
        assert_eq!(Value::from_iter(replicas), json!([[1], [1], [1], [1]]), "{words}");
    }
    remarks(&bootstrap, "reassign generate t -r 2", 2, "broker 2 is cordoned");
    let plan = file(&prints(&bootstrap, "reassign generate t"));
    prints(&bootstrap, &format!("reassign execute {}", plan.path().display()));
}
