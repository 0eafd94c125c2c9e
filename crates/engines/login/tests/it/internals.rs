//! The time at which a token is refreshed.

use ottla_login::internals::Window;

#[test]
fn refresh_keeps_the_buffer_and_the_minimum_period_if_the_lifetime_allows() {
    let window = Window { factor: 0.5, jitter: 0.25, min_period_ms: 600, buffer_ms: 300 };
    assert_eq!(window.refresh_after_ms(10_000, 0.0), 5000);
    assert_eq!(window.refresh_after_ms(10_000, 1.0), 7500);
    assert_eq!(window.refresh_after_ms(1000, 0.0), 600);
    assert_eq!(window.refresh_after_ms(1000, 1.0), 700);
    assert_eq!(window.refresh_after_ms(800, 0.0), 400);
}
