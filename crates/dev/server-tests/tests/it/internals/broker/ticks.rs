use std::time::Duration;

use ottla_metadata::configs::Layers;
use ottla_server::broker::context::ticks::Ticks;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn pauses_share_a_timer_and_end_at_a_multiple_of_the_interval_or_at_the_stop() {
    let mut layers = Layers::default();
    assert!(!Ticks::new(&layers).is_enabled());
    layers.dynamic_default.insert("fetch.coalesce.ms".into(), "5".into());
    let (ticks, begun) = (Ticks::new(&layers), Instant::now());
    let at = |ms| begun + Duration::from_millis(ms);
    assert_eq!([0, 4, 5].map(|ms| ticks.after(at(ms))), [5, 5, 10].map(at));
    tokio::join!(ticks.wait(at(5)), ticks.wait(at(5)));
    assert_eq!((Instant::now(), ticks.timers.lock().as_ref().unwrap().len()), (at(5), 1));
    tokio::join!(ticks.wait(at(10)), async { ticks.stop() }, ticks.wait(at(10)));
    assert_eq!(Instant::now(), at(5));
}
