//! Export and import between two registries.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use ottla_client::ClientConfig;
use ottla_registry_client::{Export, RegistryClient, import};
use serde_json::json;

use super::Shell;
use crate::commands::broker;

/// Gives a registry references in both orders of names, a context, a gap in ids and versions, and deleted versions.
fn fill(source: &Shell) {
    source.register_orders("");
    source.prints(
        "ottla schemas register :.eu:a money.avsc
         ottla schemas register :.eu:z order.avsc --reference shop.Money=a
         ottla schemas delete :.eu:z --yes; ottla schemas delete :.eu:a --yes
         ottla schemas set m compatibility=NONE
         for file in broken money wider; do ottla schemas register m $file.avsc; done
         ottla schemas delete m 1 --permanent --yes; ottla schemas delete m 2 --yes
         ottla schemas register m money.avsc
         ottla schemas set :.eu: compatibility=FORWARD; ottla schemas set money-json mode=READONLY",
    );
}

fn client(shell: &Shell) -> RegistryClient {
    let config = ClientConfig::from_pairs([("schema.registry.url", &shell.url)]).unwrap();
    RegistryClient::from_config(&config).unwrap().unwrap()
}

#[test]
fn import_copies_everything_and_can_be_repeated() {
    let broker = broker();
    let [source, copy, restored] = ["one", "two", "three"].map(|topic| Shell::on_topic(&broker, topic));
    fill(&source);
    source.prints("ottla schemas set compatibility=FULL mode=READONLY");
    let (import, exported) =
        (format!("ottla schemas import --from {}", source.url), source.json("ottla schemas export"));
    let place = |it: &serde_json::Value| {
        format!("{} {} {} {}", it["subject"], it["version"], it["id"], it["deleted"])
    };
    let places = Vec::from_iter(exported["schemas"].as_array().unwrap().iter().map(place));
    assert_eq!(places[..2], [r#"":.eu:a" 1 1 true"#, r#"":.eu:z" 1 2 true"#]);
    assert_eq!(places[4..7], [r#""m" 2 1 true"#, r#""m" 3 8 false"#, r#""m" 4 1 false"#]);
    assert_eq!(exported["modes"], json!({"": "READONLY", "money-json": "READONLY"}));

    let printed = copy.prints(&import);
    assert!(
        printed.ends_with("the registry to READONLY\nimported 11 versions, 0 unchanged, 0 conflicts\n"),
        "{printed}"
    );
    assert_eq!(copy.json("ottla schemas export"), exported);
    let written = copy.prints("ottla offsets two");
    assert_eq!(copy.json(&import), json!({"imported": 0, "unchanged": 11, "settings": [], "conflicts": []}));
    assert_eq!(copy.prints("ottla offsets two"), written);

    // The copy is read-only now, and still follows the source.
    source.prints(
        "ottla schemas set mode=READWRITE compatibility=NONE; ottla schemas set m compatibility=FULL
         ottla schemas register new broken.avsc; ottla schemas delete m 3 --yes; ottla schemas set mode=READONLY",
    );
    assert_eq!(copy.json(&import)["imported"], 2);
    let exported = source.json("ottla schemas export");
    assert_eq!(copy.json("ottla schemas export"), exported);
    restored.prints(&format!(
        "ottla schemas export all.json --registry {}; ottla schemas import --from all.json",
        copy.url
    ));
    assert_eq!(restored.json("ottla schemas export"), exported);
}

#[test]
fn interrupted_import_is_completed_by_the_next_and_leaves_no_import_mode() {
    let broker = broker();
    let [source, copy] = ["one", "two"].map(|topic| Shell::on_topic(&broker, topic));
    fill(&source);
    let (export, client) = (Export::read(&client(&source)).unwrap(), client(&copy));
    let modes = || Vec::from_iter(Export::read(&client).unwrap().modes.into_values());
    let steps = Cell::new(0);
    let report = import(&client, &export, || steps.replace(steps.get() + 1) >= 3).unwrap();
    assert_eq!((report.imported, modes()), (3, vec!["READWRITE".to_owned()]));
    // Unwinding skips the cleanup, as the end of the process would.
    for last in [5, 8, 11, 12] {
        steps.set(0);
        let kill = || steps.replace(steps.get() + 1) == last && resume_unwind(Box::new(()));
        assert!(catch_unwind(AssertUnwindSafe(|| import(&client, &export, kill))).is_err());
        assert!(modes().contains(&"IMPORT".to_owned()));
    }
    copy.prints(&format!("ottla schemas import --from {}", source.url));
    assert_eq!(Export::read(&client).unwrap(), export);
}

#[test]
fn conflicts_are_reported_and_change_nothing_of_their_subjects() {
    let broker = broker();
    let [source, copy] = ["one", "two"].map(|topic| Shell::on_topic(&broker, topic));
    source.register_orders("");
    source.prints(
        "ottla schemas set money-avsc compatibility=NONE; ottla schemas register money-avsc wider.avsc",
    );
    copy.prints("ottla schemas register money-avsc broken.avsc; ottla schemas register own money.json");
    copy.prints("ottla schemas register own2 money.proto; ottla schemas register own3 wider.avsc");
    let conflicts = [
        "money-avsc version 1: the destination has another schema as this version",
        "money-avsc version 2: skipped, because money-avsc version 1 has a conflict",
        "avsc-value version 1: skipped, because money-avsc version 1 has a conflict",
        "proto-value version 1: Overwrite new schema with id 4 is not permitted",
        "imported 3 versions, 0 unchanged, 4 conflicts",
    ];
    copy.fails(&format!("ottla schemas import --from {}", source.url), 1, &conflicts);
    let after = copy.json("ottla schemas export");
    assert_eq!((&after["modes"], &after["configs"]["money-avsc"]), (&json!({"": "READWRITE"}), &json!(null)));
    assert!(copy.prints("ottla schemas describe money-avsc").contains("euros"));
}
