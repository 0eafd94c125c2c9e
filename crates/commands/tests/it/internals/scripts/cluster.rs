use ottla_client::Peers;
use ottla_commands::internals::{Node, endpoints};

#[test]
fn host_and_rack_columns_are_as_wide_as_their_longest_value() {
    let nodes = vec![
        Node { broker_id: 2, host: "second".into(), port: 2, rack: None, is_fenced: true },
        Node { broker_id: 1, host: "one".into(), port: 1, rack: Some("a".into()), is_fenced: false },
    ];
    let expected = [
        "ID         HOST   PORT       RACK STATE      ENDPOINT_TYPE  ",
        "1          one    1          a unfenced   broker         ",
        "2          second 2          null fenced     broker         ",
    ];
    assert_eq!(endpoints(nodes, Peers::Brokers), expected);
}
