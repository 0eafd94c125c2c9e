use ottla_model::Monotonic;
use ottla_server::internals::{GRAIN_MS, Meter, SAMPLES_MAX};

#[test]
fn rate_covers_the_window_and_decays_when_idle() {
    let meter = Meter::default();
    assert_eq!(meter.rate(11, 1000, Monotonic(0)), 0.0);
    meter.record(500, Monotonic(0));
    meter.record(500, Monotonic(50));
    assert_eq!(meter.rate(11, 1000, Monotonic(50)), 1000.0, "the rate covers at least one sample");
    meter.record(3000, Monotonic(2000));
    assert_eq!(meter.rate(11, 1000, Monotonic(2000)), 2000.0);
    assert_eq!(meter.rate(11, 1000, Monotonic(10_000)), 400.0);
    assert_eq!(meter.rate(11, 1000, Monotonic(12_000)), 300.0, "the first second has left the window");
    assert_eq!(meter.rate(11, 1000, Monotonic(20_000)), 0.0);
}

#[test]
fn samples_are_capped_when_the_rate_is_never_queried() {
    let meter = Meter::default();
    for sample in 0..2 * SAMPLES_MAX as i64 {
        meter.record(1, Monotonic(sample * GRAIN_MS));
    }
    assert_eq!(meter.samples.lock().len(), SAMPLES_MAX);
}
