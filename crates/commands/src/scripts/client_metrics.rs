//! `kafka-client-metrics`: lists, describes, alters and deletes the subscriptions to client metrics (KIP-714).

use ottla_client::admin::{ConfigChange, ConfigResourceType, Resource};
use ottla_client::blocking::block_on;
use ottla_client::{Admin, Error};

use super::options::{Exit, Options, Outcome};
use super::{java, session};
use crate::escape;

pub const OPTIONS: &str = "
    --list                 List the subscriptions
    --describe             Print the configs of the named subscription, or of all
    --alter                Create or change a subscription
    --delete               Delete a subscription
    --name <name>          The name of the subscription
    --generate-name        Use a random UUID as the name
    --interval <ms>        The push interval; an empty value resets it
    --match <k1=v1,k2=v2>  Patterns for the client_id, client_software_name and other attributes of the clients
    --metrics <m1,m2>      Prefixes of the metrics to push; * is all
";

const OF_ALTER: &[&str] = &["generate-name", "interval", "match", "metrics"];

pub fn run(options: &Options) -> Outcome {
    check(options)?;
    let (name, changes) = (options.value("name")?, changes(options)?);
    let admin = session::open(options)?;
    let done = block_on(async {
        match name {
            _ if options.has("alter") => {
                let name = name.map_or_else(|| ottla_runtime::random::uuid().to_string(), str::to_owned);
                alter(&admin, &name, &changes, "Altered").await
            }
            Some(name) if options.has("delete") => {
                let configs = admin.describe_configs(&subscription(name)).await?;
                let changes: Vec<_> = configs.into_iter().map(|it| (it.name, ConfigChange::Delete)).collect();
                alter(&admin, name, &changes, "Deleted").await
            }
            _ if options.has("describe") => describe(&admin, name).await,
            _ => names(&admin).await.map(|names| println!("{}", escape::lines(&names.join("\n")))),
        }
    });
    done.map_err(|error| {
        println!("Error while executing client metrics command : {}", java::message(&error));
        Exit::Status(1)
    })
}

fn check(options: &Options) -> Outcome {
    if ["alter", "delete", "describe", "list"].iter().filter(|action| options.has(action)).count() != 1 {
        let message = "Command must include exactly one action: --alter, --delete, --describe or --list.";
        return Err(Exit::Usage(message.into()));
    }
    let fail = |message: &str| Err(Exit::Failed(message.into()));
    if !options.has("bootstrap-server") {
        return fail("--bootstrap-server must be specified.");
    }
    options.exclude("list", &["name"])?;
    ["delete", "describe", "list"].iter().try_for_each(|action| options.exclude(action, OF_ALTER))?;
    if options.has("alter") && options.has("name") == options.has("generate-name") {
        return fail("One of --name or --generate-name must be specified with --alter.");
    }
    if options.value("interval")?.is_some_and(|ms| !ms.is_empty() && ms.parse::<i32>().is_err()) {
        return fail("Invalid interval value. Enter an integer, or leave empty to reset.");
    }
    if options.has("delete") && !options.has("name") {
        return fail("A client metrics resource name must be specified with --delete.");
    }
    Ok(())
}

/// Returns the changes of `--alter`. An empty value deletes its config.
fn changes(options: &Options) -> Outcome<Vec<(String, ConfigChange)>> {
    let list = |name| options.has(name).then(|| options.list(name).join(","));
    let interval = options.value("interval")?.map(str::to_owned);
    let given = [("interval.ms", interval), ("match", list("match")), ("metrics", list("metrics"))];
    let change =
        |value: String| if value.is_empty() { ConfigChange::Delete } else { ConfigChange::Set(value) };
    Ok(given.into_iter().filter_map(|(name, value)| Some((name.to_owned(), change(value?)))).collect())
}

fn subscription(name: &str) -> Resource {
    Resource { kind: ConfigResourceType::ClientMetrics, name: name.to_owned() }
}

async fn names(admin: &Admin) -> Result<Vec<String>, Error> {
    let listed = admin.list_config_resources(&[ConfigResourceType::ClientMetrics]).await?;
    let mut names: Vec<_> = listed.into_iter().map(|resource| resource.name).collect();
    names.sort_unstable();
    Ok(names)
}

async fn alter(
    admin: &Admin,
    name: &str,
    changes: &[(String, ConfigChange)],
    done: &str,
) -> Result<(), Error> {
    admin.alter_configs(&subscription(name), changes).await?;
    println!("{done} client metrics config for {name}.");
    Ok(())
}

async fn describe(admin: &Admin, only: Option<&str>) -> Result<(), Error> {
    let mut names = names(admin).await?;
    names.retain(|name| only.is_none_or(|only| only == name));
    if let Some(name) = only.filter(|_| names.is_empty()) {
        println!("The client metric resource {name} doesn't exist and doesn't have dynamic config.");
    }
    for name in names {
        println!("Client metrics configs for {} are:", escape::name(&name));
        let configs = admin.describe_configs(&subscription(&name)).await?;
        for config in java::hash_order_with(java::DEFAULT_CAPACITY, configs, |config| &config.name) {
            println!("  {}={}", config.name, escape::name(config.value.as_deref().unwrap_or("null")));
        }
    }
    Ok(())
}
