//! The image of `cargo xtask dist` on a real Kubernetes: under the Helm chart, and in pods as Strimzi creates them.
//!
//! Each test has its own cluster, and a producer whose records are read back. No image is pulled.

mod chart;
mod mishaps;
mod release;
mod strimzi;
mod strimzi_pods;

use anyhow::{Result, anyhow};
use ottla_e2e::kubernetes::Kubernetes;

use crate::Named;
use crate::packages::package;

pub const TESTS: &[Named] = &[
    ("chart_roll", || on_cluster(chart::roll_restarts_one_node_at_a_time)),
    ("chart_checks", || on_cluster(chart::unsafe_changes_stop_no_pod)),
    ("chart_failed_roll", || on_cluster(chart::roll_ends_at_a_failing_pod_and_a_rollback_repairs_it)),
    ("chart_brokers", || on_cluster(chart::brokers_are_updated_retired_and_unregistered)),
    ("chart_budget", || on_cluster(chart::broker_outside_its_isrs_uses_up_the_budget)),
    ("chart_security", || on_cluster(chart::secured_release_reloads_passwords_and_rolls)),
    ("chart_racks", || on_cluster(chart::single_node_needs_a_zone_for_its_rack)),
    ("chart_from_0_3", || on_cluster(chart::release_0_3_upgrades_and_rolls_back)),
    ("chart_from_0_4", || on_cluster(chart::release_0_4_upgrades_with_its_values)),
    ("chart_lost_volumes", || on_cluster(mishaps::empty_voters_form_no_quorum)),
    ("chart_failed_upgrades", || on_cluster(mishaps::failed_upgrades_leave_each_pod_its_statefulset)),
    ("chart_wrong_store", || on_cluster(mishaps::roll_stops_at_a_pod_that_adds_a_problem)),
    ("chart_incomplete_store", || {
        on_cluster(mishaps::roll_stops_at_an_incomplete_store_but_not_at_an_object_that_was_missing)
    }),
    ("chart_failed_tier", || on_cluster(mishaps::failed_start_of_tiered_storage_is_rolled_back)),
    ("chart_client_side", || on_cluster(mishaps::rollback_passes_a_crashing_pod_without_server_side_apply)),
    ("chart_rendered", || on_cluster(mishaps::rendered_manifests_start_a_cluster_but_run_no_job)),
    ("strimzi_with_apache", || on_cluster(strimzi::migrates_and_rolls_back)),
    ("strimzi_mistakes", || on_cluster(strimzi::mistakes_stop_the_start_and_lose_nothing)),
];

/// The name of the image under test.
const IMAGE: &str = concat!("docker.io/library/ottla:", env!("CARGO_PKG_VERSION"));

/// Runs a test on a new cluster that has the image.
fn on_cluster(test: fn(&Kubernetes) -> Result<()>) -> Result<()> {
    let (image, kube) = (package(".oci.tar")?, Kubernetes::start()?);
    kube.import(&image)?;
    test(&kube).map_err(|error| anyhow!("{error:#}\n{}", kube.describe()))
}
