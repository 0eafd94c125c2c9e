//! Replays the seeds of every fuzz target.

use std::fs;
use std::path::{Path, PathBuf};

use ottla_fuzz_targets::TARGETS;

/// The `-max_len` of `cargo xtask fuzz`. libFuzzer would cut off a longer seed.
const INPUT_BYTES_MAX: usize = 4096;

/// Returns the paths in a directory of `fuzz/`, sorted.
fn list(directory: &str) -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../fuzz").join(directory);
    let mut paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

#[test]
fn every_target_has_a_libfuzzer_entry_point_and_a_seed_directory() {
    for directory in ["fuzz_targets", "seeds"] {
        let paths = list(directory);
        let names: Vec<_> = paths.iter().map(|path| path.file_stem().unwrap()).collect();
        assert_eq!(names, TARGETS.map(|target| target.name), "fuzz/{directory}");
    }
}

#[test]
fn every_seed_passes_the_checks_of_its_target() {
    for target in TARGETS {
        for path in list(&format!("seeds/{}", target.name)) {
            println!("{}", path.display());
            let input = fs::read(path).unwrap();
            assert!(input.len() <= INPUT_BYTES_MAX);
            target.run(&input);
        }
    }
}
