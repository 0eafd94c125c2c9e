//! The threads for work on schemas.

use std::net::IpAddr;
use std::sync::Arc;

use ottla_http::Party;
use ottla_registry::internals::{QUICK_STEPS_MAX, Work};
use ottla_schemas::{Budget, OverBudget};
use tokio::sync::mpsc;

#[tokio::test]
async fn long_work_delays_no_quick_work_and_ends_with_its_request() {
    let (work, (events, mut event)) = (Arc::new(Work::new(1 << 20)), mpsc::unbounded_channel());
    let party = |last| Party::from(IpAddr::from([127, 0, 0, last]));
    let start = |last| {
        let (work, events) = (work.clone(), events.clone());
        let endless = move |budget: &Budget| {
            if budget.spend(QUICK_STEPS_MAX + 1).is_ok() {
                events.send(None).unwrap();
                while budget.spend(0).is_ok() {
                    std::thread::yield_now();
                }
                events.send(budget.failure()).unwrap();
            }
            Ok(())
        };
        tokio::spawn(async move { work.run(&party(last), endless).await })
    };
    let requests = [1, 2].map(start);
    assert_eq!([event.recv().await, event.recv().await], [Some(None); 2]);
    assert_eq!(work.run(&party(1), |_| Ok(7)).await, Ok(7));
    requests.iter().for_each(|it| it.abort());
    assert_eq!([event.recv().await, event.recv().await], [Some(Some(OverBudget::Cancelled)); 2]);
}
