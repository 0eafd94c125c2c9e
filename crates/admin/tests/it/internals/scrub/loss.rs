use ottla_admin::scrub::{LossPlan, Reports, Scope};
use ottla_client::Peers;
use ottla_model::{NodeId, TopicPartition};
use ottla_protocol::api::scrub::{ScrubDamage, ScrubResponse};

#[test]
fn plan_has_only_the_offsets_of_its_scope_and_every_broker_with_damage_there() {
    let mut reports = Reports::new(Peers::Brokers);
    for (id, state, first_offset, last_offset) in
        [(1, "repairing", 0, 9), (2, "lost", 4, 7), (3, "lost", 5, 6), (4, "waiting", 20, 29)]
    {
        let (topic, state) = ("t".into(), state.into());
        let damage = vec![ScrubDamage { topic, state, first_offset, last_offset, ..Default::default() }];
        reports.add(NodeId(id), Ok(ScrubResponse { damage, ..Default::default() }));
    }
    let plan = |index, scope| {
        let plan = LossPlan::all(&reports, scope)
            .into_iter()
            .find(|it| it.partition == TopicPartition::new("t", index))?;
        Some((
            ottla_admin::scrub::describe_offsets(&plan.offsets),
            ottla_admin::selection::ids(&plan.brokers),
        ))
    };
    assert_eq!(plan(0, Scope::Lost), Some(("offsets 4 to 7".into(), vec![2, 3, 1])));
    assert_eq!(plan(0, Scope::LostAndWaiting), Some(("offsets 4 to 7, 20 to 29".into(), vec![2, 3, 4, 1])));
    assert_eq!(plan(1, Scope::LostAndWaiting), None);
}
