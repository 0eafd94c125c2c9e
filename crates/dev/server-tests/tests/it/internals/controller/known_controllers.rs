use ottla_model::NodeId;
use ottla_rpc::NodeAddress;
use ottla_server::internals::KnownControllers;

fn others(known: &mut KnownControllers, voters: &[u16], leader: Option<u16>) -> Vec<u16> {
    let node = |port: u16| (NodeId(port.into()), NodeAddress { host: "host".into(), port });
    known.others(voters.iter().copied().map(node), leader.map(node)).iter().map(|it| it.port).collect()
}

#[test]
fn bootstrap_servers_and_former_leaders_stand_in_for_unknown_voters() {
    let mut known = KnownControllers::new(NodeId(9), &[("host".into(), 1), ("host".into(), 2)]);
    assert_eq!(others(&mut known, &[], Some(1)), [1, 2]);
    assert_eq!(others(&mut known, &[], Some(3)), [1, 2, 3]);
    assert_eq!(others(&mut known, &[], None), [1, 2, 3]);
    assert_eq!(others(&mut known, &[], Some(2)), [1, 2, 3]);
    assert_eq!(others(&mut known, &[2, 4, 9], Some(5)), [2, 4, 5]);
}
