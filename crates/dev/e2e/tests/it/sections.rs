//! The three sections of the full tier, each of which can run on its own. Every test is in exactly one.

use ottla_e2e::tier::Need;

use crate::needs;

/// The suites that inject faults or send hostile input.
const FAULT_SUITES: [&str; 10] = [
    "crashes",
    "faults",
    "disks",
    "failures",
    "soak",
    "disk_changes",
    "intruders",
    "hostile",
    "tiering",
    "repair",
];

/// Returns the section of the test with this name.
pub fn of(test: &str) -> &'static str {
    let needs = needs::of(test);
    let is_installed = |need: &Need| {
        matches!(
            need,
            Need::Packages | Need::Kerberos | Need::Prometheus | Need::Chromium | Need::EarlierRelease
        )
    };
    if needs.iter().any(is_installed) {
        "packages"
    } else if test.split_once("::").is_some_and(|(suite, _)| FAULT_SUITES.contains(&suite)) {
        "faults"
    } else {
        "kafka"
    }
}

/// Returns whether a test is in the section that `E2E_SECTION` names. Without that variable, every test is.
pub fn is_selected(test: &str) -> bool {
    std::env::var_os("E2E_SECTION").is_none_or(|section| section == of(test))
}
