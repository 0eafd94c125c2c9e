//! Runs the group coordinator's scenarios in `testdata/*.txt`. `World::run` defines the commands.

use crate::world::World;

#[test]
fn scenarios() {
    ottla_scenario::play_all(env!("CARGO_MANIFEST_DIR"), || {
        let mut world = World::default();
        move |command| world.run(command)
    });
}
