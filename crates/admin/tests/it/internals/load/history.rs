use ottla_admin::load::{History, Reports};
use ottla_admin::utc::Timestamp;
use ottla_model::NodeId;
use ottla_protocol::api::diagnose::{DiagnoseResponse, LoadSample};

#[test]
fn totals_align_the_brokers_and_name_one_that_started_later() {
    let broker = |id, samples: &[(i64, f64)]| {
        let sample =
            |&(time_ms, rate)| LoadSample { time_ms, bytes_in_per_second: rate, ..Default::default() };
        (NodeId(id), DiagnoseResponse { history: samples.iter().map(sample).collect(), ..Default::default() })
    };
    let responses = [
        broker(1, &[(135, 10.0), (145, 20.0)]),
        broker(2, &[(110, 1.0), (120, 2.0), (130, 3.0), (140, 4.0), (150, 5.0)]),
    ];
    let reports = Reports { responses: responses.into(), ..Reports::default() };
    let totals = History { rows: Vec::new(), reports }.totals();
    let sums: Vec<_> = totals.rows.iter().map(|(time, it)| (time.0, it.bytes_in.unwrap())).collect();
    assert_eq!(sums, [(110, 1.0), (120, 2.0), (130, 13.0), (140, 24.0), (150, 25.0)]);
    assert_eq!(totals.beginnings, [(NodeId(1), Timestamp(125)), (NodeId(2), Timestamp(100))].into());
}
