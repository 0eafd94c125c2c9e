//! The words that people know from kcat, rpk and Apache Kafka's scripts work, or get a hint.

use crate::commands::{json, prints, remarks};
use crate::remarks::with_topic;

#[test]
fn words_of_other_tools_have_their_usual_meaning() {
    let (_broker, bootstrap) = with_topic();
    for (foreign, own) in [
        ("topic ls", "topics list"),
        ("group ls", "groups list"),
        ("topics list --bootstrap-server {bootstrap}", "topics list"),
        ("-b {bootstrap} topics list", "topics list"),
        ("--bootstrap-server=PLAINTEXT://{bootstrap} -X client.id=a topic ls", "topics list"),
        ("topics list -o json", "topics list --output json"),
        ("consume t -e -o json", "consume t -e --output json"),
        ("consume t -o start --max-messages 1", "consume t -n 1"),
        ("topic consume t --from-beginning -e -f %v", "consume t -e -f %s"),
        ("version", "--version"),
    ] {
        assert_eq!(prints(&bootstrap, foreign), prints(&bootstrap, own), "{foreign}");
    }
    prints(&bootstrap, "topic create u --replication-factor 1");
    prints(&bootstrap, "produce u --value v -H a:b -H c=d:e");
    assert_eq!(prints(&bootstrap, "consume u -e -f %h"), "a=b,c=d:e");
    assert_eq!(json(&bootstrap, "topic rm u -y")[0]["outcome"], "deleted");
}

#[test]
fn words_that_mean_something_else_keep_that_meaning_and_get_a_hint() {
    let (_broker, bootstrap) = with_topic();
    assert_eq!(remarks(&bootstrap, "consume t -e -f json", 0, "use --output json"), "jsonjson");
    assert_eq!(remarks(&bootstrap, "consume t -n 1 -f %s{hex}", 0, "write %{value:hex}"), "a{hex}");
    for (words, hint) in [
        (
            "topics create u -c retention.ms=1000",
            "hint: -c takes a file; use -X for a client config, or --config",
        ),
        ("consume t -c 1", "hint: -c takes a file; use -n"),
        ("consume --topic t", "tip: name the topic without an option"),
        ("topics --list", "tip: actions are commands"),
        ("-L", "tip: use `ottla produce`"),
        ("consume t -p 0", "tip: write partitions after the topic"),
        ("cluster info", "tip: use `ottla cluster brokers`"),
        ("-b {bootstrap} brokers", "tip: use `ottla cluster brokers`"),
        ("topic add-partitions t -n 1", "tip: use `ottla topics grow"),
        ("topic alter-config t --set a=b", "tip: use `ottla topics set"),
        ("topics purge t", "tip: use `ottla records delete TOPIC --before end`"),
        ("topic truncate t", "tip: use `ottla records delete TOPIC --before end`"),
        ("topics trim-prefix t", "tip: use `ottla records delete"),
    ] {
        remarks(&bootstrap, words, 2, hint);
    }
}
