//! Maintenance with more partitions than the scenarios can show.

use ottla_controller::ELECTIONS_PER_ROUND;

use crate::world::World;

#[test]
fn leaders_move_away_and_back_in_bounded_batches() {
    let mut world = World::default();
    world.run("start 1 2");
    world.run(&format!("create t replicas={}", vec!["1,2"; ELECTIONS_PER_ROUND + 5].join("/")));
    for (operation, leader) in [("append", "leader=2"), ("subtract", "leader=1")] {
        world.run(&format!("config {operation} balancer.maintenance.brokers=1"));
        let batches = [(); 3].map(|()| world.run("maintain").matches(leader).count());
        assert_eq!(batches, [ELECTIONS_PER_ROUND, 5, 0]);
    }
}
