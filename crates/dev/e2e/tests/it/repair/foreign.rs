//! Other clients and Apache Kafka's brokers meet repaired logs and empty batches.

use anyhow::{Result, ensure};
use ottla_e2e::node::Implementation;
use ottla_e2e::tools::Jars;
use ottla_e2e::{artifacts, process, tools};

use super::site::{self, Site, TIMEOUT};
use super::topic::{MIDDLE, Topic};

/// Creates a topic on broker 1 that has lost its first batch, one in the middle, and a whole segment. A fetch of that
/// segment returns nothing but an empty batch.
fn with_losses(site: &Site, name: &str) -> Result<Topic> {
    let (mut topic, losses) = (Topic::filled(site, name, &[1])?, [0..=3, 48..=51, 60..=79]);
    losses.iter().cloned().flatten().step_by(4).try_for_each(|offset| topic.corrupt(site, &[1], offset))?;
    topic.scrub(site, 1)?;
    site.ottla(0, &format!("scrub accept-loss {name}:0 --yes"))?;
    losses.into_iter().try_for_each(|lost| topic.forget(site, lost))?;
    Ok(topic)
}

pub fn clients() -> Result<()> {
    let (go, kafkajs, java) = (artifacts::go_reader()?, artifacts::kafkajs_client()?, tools::runner()?);
    Site::run(&Site::shape(""), |site| {
        let topic = with_losses(site, "t")?;
        let (bootstrap, count) = (site.node(1).bootstrap(), topic.offsets.len().to_string());
        site.case("librdkafka", |site, _| topic.check_records(site));
        site.case("ottla", |site, _| {
            topic.check_output(&site.ottla(0, r"consume t --until-end -f %o\t%s\n")?.stdout)
        });
        site.case("java", |_, _| {
            let line = format!(
                "--bootstrap-server {bootstrap} --topic t --partition 0 --offset earliest --max-messages {count} \
                 --formatter-property print.offset=true"
            );
            let arguments: Vec<_> = line.split(' ').map(String::from).collect();
            let outcome = java.tool(Jars::Tools, "kafka-console-consumer", &arguments, b"", TIMEOUT)?;
            ensure!(outcome.status == 0, "{}", outcome.stderr);
            topic.check_output(&outcome.stdout.replace("Offset:", ""))
        });
        let mut node = process::bound("node");
        node.arg(kafkajs.join("reader.js"));
        for (name, mut command) in [("franz-go", process::bound(&go.to_string_lossy())), ("kafkajs", node)] {
            command.args([&bootstrap, "t", &count]);
            site.case(name, |_, _| topic.check_output(&site::run(command, 0)?.stdout));
        }
        Ok(())
    })
}

/// Broker 3 is Apache Kafka. At the end it also takes over the directory of broker 1.
pub fn apache() -> Result<()> {
    let mut shape = Site::shape("log.fetch.verify.age.ms=3600000");
    shape.members[2].0 = Implementation::Apache;
    Site::run(&shape, |site| {
        let mut topics = Vec::new();
        for (name, replicas) in [("from-follower", [1, 3]), ("from-leader", [3, 1])] {
            let topic = Topic::filled(site, name, &replicas)?;
            topic.corrupt(site, &[1], MIDDLE)?;
            site.prints(
                0,
                &format!("scrub run {name} --wait"),
                "broker 3 are neither scrubbed nor repaired",
            )?;
            topics.push(topic);
        }
        let damaged = Topic::filled(site, "new-follower", &[1, 2])?;
        damaged.corrupt(site, &[1], MIDDLE)?;
        for mut topic in [damaged, with_losses(site, "empty-batches")?] {
            topic.add_replica(site, 3)?;
            topics.push(topic);
        }
        topics.push(with_losses(site, "alone")?);
        topics.iter().for_each(|topic| site.case(&topic.name, |site, _| topic.await_repair(site)));

        site.stop(&[1])?;
        site.cluster.launch_as(&[1], Implementation::Apache)?;
        site.cluster.await_in_sync()?;
        site.change("elect preferred --all")?;
        topics.iter().try_for_each(|topic| topic.await_batches(site).and_then(|()| topic.check_records(site)))
    })
}
