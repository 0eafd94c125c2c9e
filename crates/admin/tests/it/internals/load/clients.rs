use ottla_admin::load::{ClientRow, ClientSample, Grouping, Reports};
use ottla_model::NodeId;
use ottla_protocol::api::diagnose::{ClientCounters, DiagnoseResponse};

/// Returns a sample of one broker, whose entries are a connection id, a client id and the bytes in.
fn sample(start_time_ms: i64, seconds: i64, entries: &[(i64, &str, i64)]) -> ClientSample {
    let counters = |&(connection_id, id, bytes_in): &(i64, &str, i64)| ClientCounters {
        connection_id,
        client_id: id.into(),
        bytes_in,
        ..Default::default()
    };
    let (clients, uptime_us) = (entries.iter().map(counters).collect(), seconds * 1_000_000);
    let response = DiagnoseResponse { start_time_ms, uptime_us, clients, ..Default::default() };
    ClientSample { reports: Reports { responses: [(NodeId(1), response)].into(), ..Reports::default() } }
}

fn rows(later: &ClientSample, earlier: &ClientSample, grouping: Grouping) -> Vec<String> {
    let line = |it: &ClientRow| format!("{} {:?} {:?}", it.client_id, it.connections, it.rates.bytes_in);
    later.counted(earlier, grouping).iter().map(line).collect()
}

#[test]
fn rates_survive_closed_connections_and_evicted_clients() {
    let earlier = sample(0, 10, &[(-1, "a", 1000), (-1, "b", 9000), (1, "a", 100), (2, "b", 50)]);
    let later = sample(0, 12, &[(-1, "a", 1120), (2, "b", 250), (3, "a", 40)]);
    assert_eq!(rows(&later, &earlier, Grouping::ByClient), ["b Some(1) Some(100.0)", "a Some(1) Some(30.0)"]);
    assert_eq!(
        rows(&later, &earlier, Grouping::ByConnection),
        ["b Some(1) Some(100.0)", "a Some(1) Some(20.0)"]
    );
}

#[test]
fn rate_begins_at_a_restart_and_is_unknown_without_an_earlier_response() {
    let (earlier, later) = (sample(0, 10, &[(1, "a", 1000)]), sample(7, 1, &[(1, "a", 30)]));
    assert_eq!(rows(&later, &earlier, Grouping::ByClient), ["a Some(1) Some(30.0)"]);
    assert_eq!(rows(&later, &ClientSample::default(), Grouping::ByClient), ["a Some(1) None"]);
}
