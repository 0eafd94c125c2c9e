//! Tests of the transaction coordinator. `World::run` defines the commands of `testdata/transaction/*.txt`.

pub mod fixture;
mod golden;
mod limits;
mod random_walk;
mod world;

use std::path::Path;

#[test]
fn scenarios() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/transaction");
    ottla_scenario::play_folder(&folder, || {
        let mut world = world::World::new();
        move |command| world.run(command)
    });
}
