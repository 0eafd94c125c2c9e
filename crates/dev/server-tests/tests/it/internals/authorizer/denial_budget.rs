use ottla_server::internals::{DENIALS_MAX, DenialBudget, PRINCIPAL_DENIALS_MAX, WINDOW};

#[tokio::test(start_paused = true)]
async fn flood_is_limited_per_principal_and_in_total_until_the_window_ends() {
    let budget = DenialBudget::default();
    assert_eq!((0..1000).filter(|_| budget.admit("User:noisy")).count(), PRINCIPAL_DENIALS_MAX);
    let of_others = (0..1000).filter(|number| budget.admit(&format!("User:{number}"))).count();
    assert_eq!(of_others, DENIALS_MAX - PRINCIPAL_DENIALS_MAX);
    let counted = budget.0.lock().as_ref().map(|window| {
        let omitted: usize = window.by_principal.values().map(|counts| counts.omitted).sum();
        (window.by_principal.len(), window.logged + omitted + window.omitted_of_others)
    });
    assert_eq!(counted, Some((DENIALS_MAX, 2000)));
    // The clock is paused, so this takes no time.
    tokio::time::sleep(2 * WINDOW).await;
    assert!(budget.admit("User:noisy"));
}
