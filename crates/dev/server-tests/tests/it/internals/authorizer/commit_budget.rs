use std::time::Duration;

use ottla_server::internals::CommitBudget;
use tokio::time::Instant;

#[test]
fn steady_series_is_recorded_only_at_its_start_and_after_a_pause() {
    let (budget, start) = (CommitBudget::default(), Instant::now());
    let at = |minutes: u64| start + Duration::from_secs(60 * minutes);
    let recorded: Vec<_> = (0..60).filter_map(|minute| budget.admit(at(minute), 1, "g")).collect();
    assert_eq!(recorded, [1, 2, 3]);
    assert_eq!([budget.admit(at(60), 2, "g"), budget.admit(at(60), 1, "h")], [Some(1); 2]);
    assert_eq!(budget.admit(at(70), 1, "g"), Some(1));
}
