//! A failover to a cluster that is not healthy, and with records that are not due.

use ottla_poll::{until, until_eq};
use ottla_timers::Timer;
use serde_json::{Value, json};

use super::Site;
use crate::commands::{broker, file, json, prints, produce, remarks, run};
use crate::delays::{DELAYED, SCHEDULED};
use crate::node::Home;
use crate::processes::Cluster;
use crate::{stderr, stdout};

#[test]
fn failover_frees_the_partitions_that_have_a_leader_and_names_the_others() {
    let _timer = Timer::MirrorObstacle.set_ms(2000);
    let (source, mut cluster) = (broker(), Cluster::with_separate_controllers(1, &["data"]));
    let (from, to) = (&source.bootstrap_servers(), &cluster.bootstrap());
    prints(from, "topics create u -p 2");
    let configs = file(&format!("bootstrap.servers={from}"));
    prints(to, &format!("mirrors create m --mirror-config {}", configs.path().display()));
    prints(to, "mirrors start m u");
    let leads_first = json(to, "topics describe u")[0]["partitions"][0]["leader"] == 4;
    let (lost, kept) = if leads_first { (0, 1) } else { (1, 0) };
    // This broker also runs the sync loop.
    cluster.kill(&[4]);
    drop(source);

    let output = run(to, "mirrors stop m --force --yes --output json");
    let rows: Value = serde_json::from_str(stdout(&output)).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!((&rows[lost]["state"], &rows[kept]["state"]), (&json!("STOPPING"), &json!("STOPPED")));
    let cause = format!("do not accept writes yet: u-{lost} (no leader has reported this partition)");
    assert!(output.status.code() == Some(1) && stderr(&output).contains(&cause), "{output:?}");
    produce(to, &format!("produce u --partition {kept}"), "new\n");

    cluster.launch(&[4]);
    let states = || {
        Vec::from_iter(
            json(to, "mirrors describe m").as_array().unwrap().iter().map(|it| it["state"].clone()),
        )
    };
    until_eq(vec![json!("STOPPED"); 2], states);
    produce(to, &format!("produce u --partition {lost}"), "new\n");
    assert_eq!(prints(to, "consume u -e -o beginning"), "new\nnew\n");
}

#[test]
fn failover_of_all_topics_fails_if_the_operator_may_not_describe_one() {
    let (source, home) = (broker(), Home::new());
    let mut node = home.dev(&["--port", "0", "--authorizer", "--user", "ops", "--security-dir", "logins"]);
    node.wait_for("client.properties");
    let (from, to) = (&source.bootstrap_servers(), node.address());
    let login = |name: &str| home.path().join("logins").join(name).display().to_string();
    let as_admin = |words: &str| prints(to, &format!("{words} -c {}", login("client.properties")));
    prints(from, "topics create t u -p 1");
    let configs = file(&format!("bootstrap.servers={from}"));
    as_admin(&format!("mirrors create m --mirror-config {}", configs.path().display()));
    as_admin("mirrors start m t u");
    as_admin("acls add ops --operation all --cluster");
    as_admin("acls add ops --operation all --topic t");
    let stop = format!("mirrors stop m --force --yes -c {}", login("client-ops.properties"));
    remarks(to, &stop, 1, "has topics that this user may not describe");
    prints(to, &format!("{stop} t"));
}

#[test]
fn failover_keeps_the_records_that_are_not_due_and_their_due_times() {
    let (source, site) = (broker(), Site::start());
    let from = &source.bootstrap_servers();
    prints(from, &format!("topics create delayed {DELAYED}"));
    prints(from, &format!("topics create scheduled {SCHEDULED}"));
    prints(from, "produce delayed --value v");
    prints(from, "produce scheduled --value v --deliver-at +30m");
    site.mirror(from);
    prints(&site.at, "mirrors start m delayed scheduled");
    let records =
        |at: &str, topic: &str| prints(at, &format!("consume {topic} -e --include-delayed --output json"));
    for topic in ["delayed", "scheduled"] {
        until_eq(records(from, topic), || records(&site.at, topic));
    }
    drop(source);
    prints(&site.at, "mirrors stop m --force --yes");
    for topic in ["delayed", "scheduled"] {
        let pending = format!("ottla_delivery_pending_records{{topic=\"{topic}\",partition=\"0\"}} 1\n");
        until(|| site.page("/metrics").contains(&pending));
    }
    prints(&site.at, "configs set topic delayed delivery.delay.ms=1 --yes");
    assert_eq!(prints(&site.at, "consume delayed -e"), "v\n");
}
