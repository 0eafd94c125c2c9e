//! The feature levels of Kafka's releases, as `kafka-storage` and `kafka-features` print them.

use ottla_metadata::features::{self, METADATA_VERSION, MetadataVersion, SupportedFeature};

use super::options::{Exit, Outcome};

/// Returns the metadata version of a release, such as `4.0` or `4.0-IV3`.
pub fn metadata_version(release: &str) -> Outcome<MetadataVersion> {
    MetadataVersion::from_name(release).ok_or_else(|| {
        let names =
            (MetadataVersion::MIN.0..=MetadataVersion::LATEST.0).map(|level| MetadataVersion(level).name());
        let names = names.collect::<Vec<_>>().join(", ");
        Exit::Failed(format!("Unknown metadata.version '{release}'. Supported metadata.version are: {names}"))
    })
}

/// Prints the default feature levels of a release, or of the latest one.
pub fn version_mapping(release: Option<String>) -> Outcome {
    let release = release.unwrap_or_else(|| MetadataVersion::LATEST.name());
    let version = metadata_version(&release)?;
    println!("{METADATA_VERSION}={} ({release})", version.0);
    for feature in features::SUPPORTED.iter().filter(|feature| feature.name != METADATA_VERSION) {
        println!("{}={}", feature.name, feature.default_level(version));
    }
    Ok(())
}

/// Prints the dependencies of `NAME=LEVEL`.
pub fn feature_dependencies(text: &str) -> Outcome {
    let failed = |message| Err(Exit::Failed(message));
    let (name, level) = text.split_once('=').unwrap_or((text, ""));
    let Ok(number) = level.parse::<i16>() else {
        return failed(format!("Invalid version format: {level} for feature {name}"));
    };
    let Some(feature) = SupportedFeature::named(name) else {
        return failed(format!("Unknown feature: {name}"));
    };
    let shown = |name: &str, level: i16| match name {
        METADATA_VERSION => format!("{name}={level} ({})", MetadataVersion(level)),
        _ => format!("{name}={level}"),
    };
    match features::dependency(name, number) {
        _ if !feature.supports(number) && name == METADATA_VERSION => {
            return failed(format!("Unknown {name} {number}"));
        }
        _ if !feature.supports(number) => {
            return failed(format!("Feature level {number} is not supported for feature {name}"));
        }
        None => println!("{} has no dependencies.", shown(name, number)),
        Some((other, needed)) => {
            println!("{} requires:\n    {}", shown(name, number), shown(other, needed));
        }
    }
    Ok(())
}
