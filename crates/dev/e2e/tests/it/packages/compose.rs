//! The services of the compose file, as Compose resolves them.

use anyhow::{Context, Result, ensure};
use ottla_e2e::container::succeed;
use ottla_e2e::network::Network;
use ottla_e2e::process;
use serde_json::Value;

use super::image::{Image, words};
use super::{pass_record, remap, source};
use crate::transactions::observer::eventually;

pub fn forms_a_cluster() -> Result<()> {
    let mut compose = process::bound("docker-compose");
    // `config` does not need the user's engine.
    compose.env("DOCKER_HOST", "unix:///dev/null");
    compose.arg("--file").arg(source("docker/compose.yaml")).args(["config", "--format", "json"]);
    let project: Value = serde_json::from_str(&remap(&succeed(compose)?))?;
    let services = project["services"].as_object().context("the file has no services")?;
    let names: Vec<String> = services.keys().cloned().collect();
    let (image, network) = (Image::unpack()?, Network::make(names.len())?);
    let mut nodes = Vec::new();
    for (service, host) in services.values().zip(1..) {
        ensure!(service["image"] == image.name, "the image is {}, not {}", image.name, service["image"]);
        check_published_port(service)?;
        let mut container = image.container(&network, host, &names)?;
        for (name, value) in service["environment"].as_object().context("a service has no variables")? {
            container.variables.insert(name.clone(), value.as_str().context("a value is no string")?.into());
        }
        container
            .protect_except(service["volumes"][0]["target"].as_str().context("a service has no volume")?)?;
        nodes.push((image.start(&container, &[])?, container, service));
    }
    for (node, container, service) in &nodes {
        eventually(|| container.run(&words(&service["healthcheck"]["test"])[1..]))
            .with_context(|| node.log())?;
    }
    super::chart::check_cluster(&nodes[0].1, "-b ottla-3:7092", 3)?;
    pass_record(&nodes[0].1, "-b ottla-3:7092")
}

/// Checks that the port which a node advertises to the host leads to the listener for the host.
fn check_published_port(service: &Value) -> Result<()> {
    let (variables, port) = (&service["environment"], &service["ports"][0]);
    let has =
        |name: &str, listener: String| variables[name].as_str().is_some_and(|list| list.ends_with(&listener));
    let published = port["published"].as_str().unwrap_or_default();
    ensure!(
        has("KAFKA_ADVERTISED_LISTENERS", format!("HOST://localhost:{published}"))
            && has("KAFKA_LISTENERS", format!("HOST://:{}", port["target"])),
        "{port} does not match {variables}"
    );
    Ok(())
}
