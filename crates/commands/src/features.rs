//! `ottla features`: describes, upgrades and downgrades feature levels.

use anyhow::Result;
use ottla_client::Admin;
use ottla_client::admin::{FeatureUpdate, UpgradeType};
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::outcomes::Outcomes;
use crate::table::{Format, Table};

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Describe the supported and the finalized level of each feature
    Describe,
    /// Raise feature levels; either all change or none does
    Upgrade {
        /// The new levels; that of metadata.version may be a name such as 4.4-IV2, or a release such as 4.4
        #[arg(required = true, value_name = "FEATURE=LEVEL", value_parser = level)]
        features: Vec<(String, i16)>,
        /// Validate the change without applying it
        #[arg(long)]
        dry_run: bool,
    },
    /// Lower feature levels; either all change or none does, and level 0 disables a feature
    Downgrade {
        /// The new levels; that of metadata.version may be a name such as 4.3-IV0, or a release such as 4.3
        #[arg(required = true, value_name = "FEATURE=LEVEL", value_parser = level)]
        features: Vec<(String, i16)>,
        /// Downgrade even if metadata is lost
        #[arg(long = "unsafe")]
        lossy: bool,
        /// Validate the change without applying it
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        consent: Consent,
    },
}

pub fn level(text: &str) -> Result<(String, i16), String> {
    let parsed = text.split_once('=').and_then(|(name, level)| {
        let named = || MetadataVersion::from_name(level).filter(|_| name == METADATA_VERSION).map(|it| it.0);
        let level = level.parse::<i16>().ok().or_else(named).filter(|level| *level >= 0)?;
        (!name.is_empty()).then(|| (name.to_owned(), level))
    });
    parsed.ok_or_else(|| "expected FEATURE=LEVEL, such as share.version=1 or metadata.version=4.4-IV2".into())
}

/// Returns the name that a level has in Apache Kafka's releases. Only those of `metadata.version` have one.
fn level_name(feature: &str, level: i16) -> Option<String> {
    MetadataVersion::supported(level).filter(|_| feature == METADATA_VERSION).map(MetadataVersion::name)
}

pub fn run(args: Args) -> Result<()> {
    args.run_anywhere(async |admin, action, format| match action {
        Action::Describe => describe(&admin, format).await,
        Action::Upgrade { features, dry_run } => {
            update(&admin, features, UpgradeType::Upgrade, dry_run, format).await
        }
        Action::Downgrade { features, lossy, dry_run, consent } => {
            if !dry_run {
                let names: Vec<_> =
                    features.iter().map(|(name, level)| format!("{name} to {level}")).collect();
                consent.confirm(&format!("downgrade {}", names.join(", ")))?;
            }
            let how = if lossy { UpgradeType::UnsafeDowngrade } else { UpgradeType::SafeDowngrade };
            update(&admin, features, how, dry_run, format).await
        }
    })
}

async fn describe(admin: &Admin, format: Format) -> Result<()> {
    let features = admin.describe_features().await?;
    let mut table = Table::new(&["feature", "min_level", "max_level", "level", "epoch", "level_name"]);
    for (name, (min, max)) in &features.supported {
        let level = features.finalized.get(name).copied().unwrap_or(0);
        table.row([
            name.as_str().into(),
            (*min).into(),
            (*max).into(),
            level.into(),
            features.epoch.into(),
            level_name(name, level).into(),
        ]);
    }
    table.print(format)
}

async fn update(
    admin: &Admin,
    features: Vec<(String, i16)>,
    upgrade: UpgradeType,
    dry_run: bool,
    format: Format,
) -> Result<()> {
    // The levels only choose the wording, so a failed lookup does not prevent the update.
    let before = admin.describe_features().await.ok();
    let updates: Vec<_> =
        features.into_iter().map(|(feature, level)| FeatureUpdate { feature, level, upgrade }).collect();
    let updated = admin.update_features(&updates, dry_run).await;
    let verb = if matches!(upgrade, UpgradeType::Upgrade) { "upgraded" } else { "downgraded" };
    let mut outcomes = Outcomes::new();
    for FeatureUpdate { feature, level, .. } in &updates {
        let name = format!("{feature}={level}");
        let is_current =
            before.as_ref().is_some_and(|before| before.finalized.get(feature).unwrap_or(&0) == level);
        let (done, line) = match (dry_run, is_current) {
            (true, true) => ("possible", format!("{feature} is already at level {level}")),
            (false, true) => ("unchanged", format!("{feature} is already at level {level}")),
            (true, false) => {
                ("possible", format!("{feature} can be {verb} to level {level}; nothing was changed"))
            }
            (false, false) => (verb, format!("{verb} {name}")),
        };
        outcomes.add_line(&name, done, line, updated.clone());
    }
    outcomes.print(format)
}
