//! `ottla kubernetes`: the commands that the Helm chart's Jobs run before and after an upgrade.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use ottla_admin::quantity;
use ottla_client::Admin;
use ottla_commands::connect::{self, Actions, Options};
use ottla_commands::exit::with_hint;
use ottla_commands::interrupt::Interrupt;
use ottla_commands::print::labelled;
use ottla_kubernetes::checks::{self, NodeConfigs};
use ottla_kubernetes::volumes::{Storage, VolumePlan};
use ottla_kubernetes::{Error, Job, Quantity, Report, brokers, installation, overrides, roll, sets};
use ottla_server::config::Variables;

use crate::server;

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Check the new values, retire the brokers that will leave, and enlarge the claims; stops no pod
    ///
    /// The new configs of a controller are in the KAFKA_* variables, as for `ottla server --from-env`.
    Prepare(Prepare),
    /// Replace the pods whose revision is old, one at a time, and unregister the brokers that have left
    Roll(Roll),
}

#[derive(clap::Args)]
pub struct Roll {
    #[command(flatten)]
    target: Target,
    /// The new number of further brokers; with 0, a StatefulSet that a failed upgrade has left for them is deleted
    #[arg(long, value_name = "COUNT")]
    brokers: Option<u16>,
    /// If the release has never changed, only wait up to two minutes for its pods, and do not fail
    #[arg(long)]
    first_revision: bool,
}

#[derive(clap::Args)]
pub struct Target {
    /// The name of the release's Service, in the namespace of this pod
    name: String,
    /// Fail after this long; that stops no pod
    #[arg(long, default_value = "1h", value_name = "PERIOD", value_parser = quantity::period)]
    timeout: Duration,
    /// The ConfigMap in which the Jobs keep their state [default: none, as with chart 0.4.0]
    #[arg(long, env = "OTTLA_RECORD", value_name = "NAME")]
    record: Option<String>,
    /// The ConfigMap that shows that this Job does not run as a hook; the Job then only fails
    #[arg(long, env = "OTTLA_NO_HOOK", value_name = "NAME", hide = true)]
    no_hook: Option<String>,
}

#[derive(clap::Args)]
pub struct Prepare {
    #[command(flatten)]
    target: Target,
    /// The new number of nodes that are both controller and broker
    #[arg(long, value_name = "COUNT")]
    controllers: u16,
    /// The new number of further brokers
    #[arg(long, value_name = "COUNT")]
    brokers: u16,
    /// The new size of each volume, such as 20Gi
    #[arg(long, value_name = "SIZE")]
    storage_size: Quantity,
    /// The class of the volumes [default: the cluster's default class]
    #[arg(long, value_name = "NAME")]
    storage_class: Option<String>,
    /// A config in which the further brokers differ from the controllers; may be repeated
    #[arg(long = "broker-override", value_name = "KEY=VALUE")]
    broker_overrides: Vec<String>,
    /// Accept a smaller size and keep the larger claims, and do not test the access to the cluster first
    #[arg(long, env = "OTTLA_ROLLBACK")]
    rollback: bool,
    /// The new spec of each StatefulSet by name, as JSON
    #[arg(long, env = "OTTLA_SPECS", value_name = "JSON", hide = true)]
    specs: Option<String>,
}

pub fn run(Args { connection, action }: Args) -> Result<()> {
    let (target, left) = match &action {
        Action::Prepare(prepare) => (&prepare.target, "no pod was stopped"),
        Action::Roll(Roll { target, .. }) => {
            (target, "no further pod is stopped; the next upgrade or rollback continues")
        }
    };
    connection.start_log(None);
    if let Some(map) = &target.no_hook {
        return Err(with_hint(
            anyhow!("this Job does not run as a hook, so it cannot order its steps; nothing was changed"),
            format!(
                "render the chart with `helm template --no-hooks`, and retire brokers and replace pods yourself\n\
                 if Helm or Argo CD manages this release now, run `kubectl delete configmap {map}`"
            ),
        ));
    }
    let outcome = connect::run(async {
        let job = Job::in_pod(&target.name, target.record.as_deref(), report)?;
        let mut interrupt = Interrupt::listen()?;
        let steps = async {
            sets::restore(&job).await?;
            match &action {
                Action::Prepare(prepare) => prepare.run(&job, &connection).await,
                Action::Roll(roll) => roll.run(&job, &connection).await,
            }
        };
        let end = async {
            let cause = tokio::select! {
                () = interrupt.received() => "interrupted".to_owned(),
                () = tokio::time::sleep(target.timeout) => format!("timed out after {} s", target.timeout.as_secs()),
            };
            job.may_end().await;
            cause
        };
        let ended = tokio::select! {
            biased;
            cause = end => cause,
            outcome = Box::pin(steps) => return outcome,
        };
        let obstacle = job.awaited().unwrap_or_else(|| "a request has had no response yet".into());
        Err(with_hint(anyhow!("{ended}: {obstacle}"), left))
    });
    outcome.map_err(|error| match error.downcast() {
        Ok(Error::Rejected { cause, remedy }) => with_hint(anyhow!(cause), format!("{remedy}\n{left}")),
        Ok(Error::Cluster(error)) => with_hint(error, left),
        Ok(error) if error.is_denied() => {
            let cause =
                "Helm removes this Job's Role when it runs again, and at its own --timeout (5m by default)";
            with_hint(error, format!("{cause}\n{left}"))
        }
        Ok(error) => with_hint(error, left),
        Err(error) => error,
    })
}

impl Prepare {
    /// Runs all checks before the first change.
    async fn run(&self, job: &Job, connection: &Options) -> Result<()> {
        let release = job.release().await?;
        checks::controllers(job, &release, self.controllers).await?;
        // Argo CD also runs this Job before the installation, when the Secrets may not exist yet.
        if release.is_empty() {
            return Ok(());
        }
        let specs = serde_json::from_str(self.specs.as_deref().unwrap_or("null")).context("OTTLA_SPECS")?;
        checks::variables(&specs)?;
        checks::configs(job, &release, &node_configs()?)?;
        server::check_from_env(&[])?;
        if !self.broker_overrides.is_empty() {
            server::check_from_env(&self.broker_overrides)?;
        }
        let (size, class) = (self.storage_size.clone(), self.storage_class.clone());
        let storage = Storage {
            controllers: self.controllers,
            brokers: self.brokers,
            size,
            class,
            is_rollback: self.rollback,
        };
        let volumes = VolumePlan::new(job, &release, &storage).await?;
        let admin = admin(connection)?;
        // The values that are being rolled back may have locked the Job out.
        if !self.rollback {
            checks::access(job, &release, &admin).await?;
            overrides::check(job, &release, &admin).await?;
        }
        brokers::retire(job, &release, &admin, self.brokers).await?;
        volumes.apply(job).await?;
        Ok(sets::apply_early(job, &specs).await?)
    }
}

impl Roll {
    async fn run(&self, job: &Job, connection: &Options) -> Result<()> {
        let admin = || admin(connection);
        if self.brokers == Some(0) && job.release().await?.has_broker_set() {
            brokers::remove_set(job, &admin()?).await?;
        }
        if self.first_revision && installation::is_new(job).await? {
            installation::wait(job, self.target.timeout / 2).await?;
            return Ok(job.record_cluster().await?);
        }
        let admin = admin()?;
        job.record_cluster().await?;
        overrides::remember(job).await?;
        roll::run(job, &admin).await?;
        job.record_cluster().await?;
        overrides::apply(job, &admin).await?;
        Ok(brokers::unregister(job, &admin).await?)
    }
}

fn node_configs() -> Result<NodeConfigs> {
    let variables = Variables::from_env();
    let (config, _) = variables.load(None, &[])?;
    let protocols = config.listeners.iter().map(|it| (it.listener.clone(), it.protocol.name().to_owned()));
    let controller_listener = config.controller_listener_names.into_iter().take(1);
    Ok(NodeConfigs {
        cluster_id: variables.cluster_id().map(str::to_owned),
        protocols: protocols.collect(),
        log_dirs: config.log_dirs,
        metadata_log_dir: config.metadata_log_dir,
        between_nodes: controller_listener.chain([config.inter_broker_listener]).collect(),
    })
}

/// Returns a client that has not connected yet, because the pods of a cluster that is down must be replaced too.
fn admin(connection: &Options) -> Result<Admin> {
    Ok(Admin::new(&connection.config(&[], &[("default.api.timeout.ms", "15000")])?)?)
}

fn report(report: Report<'_>) {
    match report {
        Report::Done(text) => labelled("done", text),
        Report::Waiting(text) => labelled("waiting", text),
        Report::Warning(text) => warning!("{text}"),
    }
}
