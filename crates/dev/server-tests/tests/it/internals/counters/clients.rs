use std::sync::Arc;

use ottla_server::internals::{ClientEntry, ClientTable, ConnectionMeter, ListedConnection};

fn connect<'a>(
    table: &'a ClientTable,
    id: u64,
    client_id: &str,
) -> (ListedConnection<'a>, Arc<ConnectionMeter>) {
    let meter = Arc::<ConnectionMeter>::default();
    let listed = table.open(id, "[::ffff:127.0.0.1]:7".parse().unwrap(), "User:a", &meter);
    listed.rename(client_id);
    meter.received(6);
    (listed, meter)
}

fn rows(table: &ClientTable) -> Vec<String> {
    let row = |ClientEntry { client, connection, reading }| {
        format!("{} {} {connection:?} {}", client.client_id, client.host, reading.bytes_in)
    };
    table.entries().into_iter().map(row).collect()
}

#[test]
fn counts_move_to_the_client_when_a_connection_closes_or_changes_its_id() {
    let table = ClientTable::default();
    let ((renamed, _), (follower, meter)) = (connect(&table, 1, "a"), connect(&table, 2, "follower"));
    meter.set_replica();
    connect(&table, 3, "a");
    assert_eq!(rows(&table), ["a 127.0.0.1 None 10", "a 127.0.0.1 Some((1, 7)) 10"]);
    renamed.rename("b");
    drop(follower);
    assert_eq!(rows(&table), ["a 127.0.0.1 None 20", "b 127.0.0.1 Some((1, 7)) 0"]);
}

#[test]
fn client_that_closed_longest_ago_is_evicted() {
    let table = ClientTable::default();
    for id in (0..1000).chain([0, 1000]) {
        connect(&table, id, &id.to_string());
    }
    let rows = rows(&table);
    assert_eq!((&*rows[0], &*rows[998]), ("2 127.0.0.1 None 10", "0 127.0.0.1 None 20"));
    assert_eq!((table.closed_usage(), table.requests()), ((1000, 1000), 1002));
}
