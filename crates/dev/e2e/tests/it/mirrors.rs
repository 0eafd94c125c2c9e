//! Mirrors through the `ottla mirrors` commands, from Apache Kafka 2.1.1, 2.8.2, 3.9.1 and 4.4.0 and from Ottla.
//!
//! Every source runs the scenario in `migration`. `faults` has the kills and the unclean election, with Ottla on both
//! sides. Java clients write and read all records, through a `site`. `pages` runs the commands of the manual.
//!
//! Not covered: managed services, OAUTHBEARER, tiered topics, share groups, and faults of an Apache Kafka source.

mod faults;
mod migration;
mod pages;
mod site;

use anyhow::{Result, ensure};
use ottla_e2e::node::Implementation::{self, Apache, Ottla};
use ottla_e2e::node::Node;
use ottla_e2e::old_broker::OldBroker;
use ottla_e2e::old_broker::Release::{self, Kafka21, Kafka28, Kafka39};
use ottla_e2e::security::pki::StoreType;
use ottla_e2e::security::{self, ADMIN, Protocol, Security, configs};

use self::migration::{Migration, SOURCE_CONFIGS, resume};
use self::site::{Nodes, Records, Site, eventually};
use crate::Named;

pub const TESTS: &[Named] = &[
    ("planned_switch", planned_switch),
    ("page_of_drill", pages::drill),
    ("page_of_migration", || pages::migration(Ottla)),
    ("kafka_4_4_page_of_migration", || pages::migration(Apache)),
    ("kafka_2_1", || from_old_broker(Kafka21)),
    ("kafka_2_8", || from_old_broker(Kafka28)),
    ("kafka_3_9", || from_old_broker(Kafka39)),
    ("kafka_4_4_with_scram_and_back", || there_and_back(Apache, Protocol::SaslSsl)),
    ("ottla_with_client_certificate_and_back", || there_and_back(Ottla, Protocol::Ssl)),
    ("ottla_kills_and_failover", faults::kills_and_failover),
    ("ottla_unclean_election", faults::unclean_election),
];

const USER: &str = "mirror";
/// The destination stores ACLs, and its clients need no login.
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS";

/// A short form of the migration, for the standard tier.
fn planned_switch() -> Result<()> {
    let (source, destination) = (Node::start(Ottla, SOURCE_CONFIGS)?, Nodes::destination(1, "")?);
    let (old, new) = (Site::new(&source.bootstrap(), &[])?, destination.site()?);
    destination.explained((|| {
        old.ottla("topics create orders -p 2")?;
        let (mut orders, mut consumed) = (old.write_round("orders", "none")?, Records::new());
        resume(&old, &orders, &mut consumed)?;
        new.create_mirror("way-in", &old, &[])?;
        new.ottla("mirrors start way-in orders")?;
        orders.extend(old.write_round("orders", "lz4")?);
        new.ottla("mirrors stop way-in --yes")?;
        new.await_equal(&old, "orders")?;
        orders.extend(new.write_round("orders", "none")?);
        resume(&new, &orders, &mut consumed)
    })())
}

fn from_old_broker(release: Release) -> Result<()> {
    let (source, destination) = (OldBroker::start_with(release, SOURCE_CONFIGS)?, Nodes::destination(1, "")?);
    let mut migration = Migration::new(Site::new(&source.bootstrap(), &[])?, destination.site()?);
    destination.explained(migration.run())
}

/// Migrates from a secured source, and back to Ottla on the source's directory. An Apache Kafka source then takes over
/// the destination's directory.
fn there_and_back(implementation: Implementation, protocol: Protocol) -> Result<()> {
    let security = Security { scram_users: vec![USER.to_owned()], ..Security::new(protocol)? };
    let mut source = Node::start_secured(implementation, &security, SOURCE_CONFIGS)?;
    let mut destination = Nodes::destination(1, AUTHORIZER)?;
    let old = Site::new(&source.bootstrap(), &security.client_configs(ADMIN)?)?;
    let mut migration = Migration::new(old, destination.site()?);
    let outcome = (|| {
        grant_rights(&mut migration, &security)?;
        migration.run()?;
        eventually(|| migration.new.prints("acls list --topic orders", "User:shop"))?;
        if implementation == Apache {
            source.stop()?;
            source.launch_as(Ottla)?;
        }
        migration.reverse()?;
        let shown = [
            "mirrors list --output json",
            "mirrors describe way-in",
            "configs describe broker default --all",
        ];
        for text in shown
            .map(|command| migration.new.ottla(command))
            .into_iter()
            .chain([Ok(destination.0[0].logged())])
        {
            let text = text?;
            ensure!(
                !text.contains(&security::password_of(USER)),
                "the mirror's password is shown in:\n{text}"
            );
        }
        if implementation == Apache {
            destination.0[0].stop()?;
            destination.0[0].launch_as(Apache)?;
            migration.check_rollback()?;
        }
        Ok(())
    })();
    destination.explained(source.explained(outcome))
}

/// Sets the mirror's login, and grants its rights after the command has named them as missing.
fn grant_rights(migration: &mut Migration, security: &Security) -> Result<()> {
    let mut principal = format!("User:CN={USER},O=Ottla");
    migration.login = security.client_configs(USER)?;
    if security.protocol.has_sasl() {
        let login = |password: &str| -> Result<_> {
            let jaas = security::jaas_config("SCRAM-SHA-512", USER, password);
            let sasl = [
                ("security.protocol", "SASL_SSL"),
                ("sasl.mechanism", "SCRAM-SHA-512"),
                ("sasl.jaas.config", &jaas),
            ];
            Ok([security.authority.trust_configs(StoreType::Pem)?, configs(sasl)].concat())
        };
        migration.login = login("wrong")?;
        crate::harness::fails_with(migration.create_mirror(), "uthentication")?;
        (migration.login, principal) = (login(&security::password_of(USER))?, format!("User:{USER}"));
    }
    migration.old.ottla("topics create audit -p 1 -r 1")?;
    migration.old.ottla(&format!("acls add {principal} --operation describe --topic audit"))?;
    crate::harness::fails_with(migration.create_mirror(), "READ")?;
    for rights in [
        "--operation read --operation describe-configs --topic *",
        "--operation describe --group *",
        "--operation describe --cluster",
    ] {
        migration.old.ottla(&format!("acls add {principal} {rights}"))?;
    }
    migration.old.ottla("acls add User:shop --operation read --topic orders").map(drop)
}
