//! Dead letters beside ACLs and topic policies.

use ottla_client::blocking::block_on;
use ottla_poll::{until, until_eq};
use ottla_testing::{TestBroker, TestBrokerBuilder};

use crate::commands::{json, prints, remarks};

const LETTERS: &str = "--config errors.deadletterqueue.group.enable=true";
const NAME: &str = "errors.deadletterqueue.topic.name";
const COPY: &str = "errors.deadletterqueue.copy.record.enable=true";

fn start(builder: TestBrokerBuilder) -> TestBroker {
    let builder = builder.property("group.share.min.heartbeat.interval.ms", 50);
    block_on(builder.property("group.share.heartbeat.interval.ms", 50).start())
}

/// Creates the topic `t` with a record, which is the next one of the share group `g`.
fn add_job(run: impl Fn(&str) -> String) {
    for words in ["topics create t", "produce t --value job", "groups reset g t --share --to-earliest --yes"]
    {
        run(words);
    }
}

fn notes(run: impl Fn(&str) -> String) -> String {
    run("cluster health --timeout 60s").lines().filter(|it| it.starts_with("note")).collect()
}

#[test]
fn change_of_a_groups_configs_needs_the_rights_that_the_brokers_would_use() {
    let broker = start(TestBroker::builder().user("ann", "wonder").authorizer());
    let at = &broker.bootstrap_servers();
    let [admin, ann] = ["admin", "ann"].map(|user| format!("-c {}", broker.client_file(user).display()));
    let run = |words: &str| prints(at, &format!("{words} {admin}"));
    add_job(run);
    run("acls add ann --operation all --group *");
    run("acls add ann --operation write --topic dlq. --prefixed");
    run("acls add ann --deny --operation write --topic dlq.denied");
    run("acls add ann --operation create --topic dlq.ann");
    let set = |group: &str, configs: &str, code, remark| {
        remarks(at, &format!("configs set group {group} {configs} --yes {ann}"), code, remark)
    };
    set("own", &format!("{NAME}=dlq.denied"), 1, "need WRITE on the dead-letter topic");
    set("own", &format!("{NAME}=dlq.denied\x01"), 1, "need WRITE");
    set("own", &format!("{NAME}=dlq.billing"), 1, "need CREATE");
    set("g", &format!("{COPY}\x01"), 1, "need READ");
    // This group has no state in `t`.
    set("own", &format!("{NAME}=dlq.ann {COPY}"), 0, "");
    set("g", &format!("{NAME}=dlq.ann"), 0, "");
    set("g", COPY, 1, "need READ on each topic of the group");

    run(&format!("configs set group g {NAME}=dlq.billing {COPY} --yes"));
    until(|| run("configs describe group g").contains("dlq.billing"));
    set("g", &format!("{NAME}=dlq.billing {COPY} share.delivery.count.limit=3"), 0, "");
    set("g", &format!("{NAME}=dlq.ann"), 1, "need READ");
    run("acls add ann --operation read --topic t");
    set("g", &format!("{NAME}=dlq.ann"), 0, "");
    run("acls remove ann --operation write --topic dlq. --prefixed --yes");
    set("g", &format!("{NAME}=dlq.billing"), 1, "need WRITE");
    set("g", &COPY.replace("true", "false"), 0, "");

    run("configs set broker default balancer.exclude.topics=t --yes");
    run("acls add ann --operation alter-configs --cluster");

    remarks(at, &format!("configs set broker default balancer.mode=continuous --yes {ann}"), 1, "need ALTER");
    remarks(
        at,
        &format!("configs delete broker default balancer.exclude.topics --yes {ann}"),
        1,
        "need ALTER",
    );
    run("acls add ann --operation alter --cluster");
    prints(at, &format!("configs delete broker default balancer.exclude.topics --yes {ann}"));
}

#[test]
fn letters_wait_while_an_acl_denies_their_topic_to_the_brokers() {
    let builder = TestBroker::builder().property("allow.everyone.if.no.acl.found", true);
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = start(builder.property("authorizer.class.name", authorizer));
    let run = |words: &str| prints(&broker.bootstrap_servers(), words);
    add_job(run);
    run(&format!("topics create dlq.a {LETTERS}"));
    run(&format!("configs set group g {NAME}=dlq.a {COPY}"));
    run("acls add User:* --operation all --topic dlq.a");
    run("acls add User:* --deny --operation write --topic dlq.a");
    run("consume t --share --group g -n 1 --ack reject");
    until(|| notes(run).contains("the dead letters of group g wait for topic dlq.a: an ACL denies it"));
    assert_eq!(run("consume dlq.a --until-end"), "");
    run("acls remove User:* --deny --operation write --topic dlq.a --yes");
    assert_eq!(run("consume dlq.a --from-beginning -n 1"), "job\n");
    until_eq(String::new(), || notes(run));
}

#[test]
fn combined_node_does_not_create_a_topic_that_an_acl_denies_to_the_brokers() {
    let builder = TestBroker::builder()
        .property("allow.everyone.if.no.acl.found", true)
        .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let broker = start(builder.property("errors.deadletterqueue.auto.create.topics.enable", true));
    let run = |words: &str| prints(&broker.bootstrap_servers(), words);
    add_job(run);
    run(&format!("configs set group g {NAME}=dlq.a {COPY}"));
    // A grant on the cluster would cover all topics.
    run("acls add User:* --operation all --cluster");
    run("acls add User:* --deny --operation create --cluster");
    run("acls add User:* --operation all --topic dlq.a");
    run("acls add User:* --deny --operation create --topic dlq.a");
    run("consume t --share --group g -n 1 --ack reject");
    let exists = || run("topics list").contains("dlq.a");
    until(|| exists() || notes(run).contains("the dead letters of group g wait for topic dlq.a"));
    assert!(!exists());
    run("acls remove User:* --deny --operation create --topic dlq.a --yes");
    until(exists);
    assert_eq!(run("consume dlq.a --from-beginning -n 1"), "job\n");
}

#[test]
fn letters_wait_while_a_policy_rejects_their_topic_and_health_says_so_beforehand() {
    let broker =
        start(TestBroker::builder().property("errors.deadletterqueue.auto.create.topics.enable", true));
    let run = |words: &str| prints(&broker.bootstrap_servers(), words);
    add_job(run);
    run(&format!("configs set group g {NAME}=dlq.a {COPY}"));
    run("configs set broker default topic.policies.short.config.retention.ms=..3d --yes");
    until(|| notes(run).contains("dead letters would wait, because topic dlq.a cannot be created"));
    run("consume t --share --group g -n 1 --ack reject");
    until(|| notes(run).contains("the dead letters of group g wait for topic dlq.a"));
    assert!(notes(run).contains("short"), "{}", notes(run));
    run(&format!("topics create dlq.a {LETTERS} --config retention.ms=1d"));
    assert_eq!(run("consume dlq.a --from-beginning -n 1"), "job\n");
}

#[test]
fn letters_wait_while_the_name_of_their_topic_collides_with_another() {
    let broker =
        start(TestBroker::builder().property("errors.deadletterqueue.auto.create.topics.enable", true));
    let run = |words: &str| prints(&broker.bootstrap_servers(), words);
    add_job(run);
    run(&format!("topics create dlq.a_b {LETTERS}"));
    run(&format!("configs set group g {NAME}=dlq.a.b {COPY}"));
    run("consume t --share --group g -n 1 --ack reject");
    until(|| notes(run).contains("the dead letters of group g wait for topic dlq.a.b"));
    run(&format!("configs set group g {NAME}=dlq.a_b"));
    assert_eq!(run("consume dlq.a_b --from-beginning -n 1"), "job\n");
}

#[test]
fn denial_of_a_user_group_is_reported_if_no_listener_reads_groups() {
    let broker = start(TestBroker::builder().user("ann", "wonder").authorizer());
    let (at, admin) = (&broker.bootstrap_servers(), format!("-c {}", broker.client_file("admin").display()));
    remarks(at, &format!("acls add Group:x --deny --operation read --topic t {admin}"), 0, "no effect");
    let health = json(at, &format!("cluster health --timeout 60s {admin}"));
    assert_eq!(health["status"], "healthy");
    assert!(health["notes"].to_string().contains("sasl.oauthbearer.groups.claim.name"), "{health}");
}

#[test]
fn name_that_can_never_work_is_rejected_and_a_created_topic_is_not_compacted() {
    let builder = TestBroker::builder().property("errors.deadletterqueue.auto.create.topics.enable", true);
    let broker = start(builder.property("log.cleanup.policy", "compact"));
    let at = &broker.bootstrap_servers();
    remarks(at, &format!("configs set group g {NAME}=letters"), 1, "must start with \"dlq.\"");
    remarks(at, &format!("configs set group g {NAME}=dlq.a/b"), 1, "Topic name is invalid");
    prints(at, &format!("configs set group g {NAME}=dlq.t"));
    prints(at, "topics create t -p 1 --config cleanup.policy=delete");
    prints(at, "groups reset g t --share --to-earliest --yes");
    prints(at, "produce t --value job");
    prints(at, "consume t --share --group g -n 1 --ack reject");
    until(|| prints(at, "topics list").contains("dlq.t"));
    assert!(!prints(at, "configs describe topic dlq.t").contains("compact"));
    assert!(prints(at, "configs describe topic dlq.t").contains("cleanup.policy"));
}
