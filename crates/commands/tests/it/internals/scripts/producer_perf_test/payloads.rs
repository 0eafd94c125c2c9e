use ottla_auth::JavaPattern;
use ottla_commands::internals::{Payloads, split};

#[test]
fn only_inner_empty_values_are_kept() {
    assert_eq!(split("\na\n\nb\n", &JavaPattern::new(r"\n").unwrap()).unwrap(), ["a", "", "b"]);
}

#[test]
fn delimiter_may_look_behind() {
    assert_eq!(split("a,b;,c", &JavaPattern::new("(?<=;),").unwrap()).unwrap(), ["a,b;", "c"]);
}

#[test]
fn consecutive_random_values_differ() {
    let mut payloads = Payloads::letters(100, 2);
    let first = payloads.get(0).to_vec();
    assert_eq!(first.len(), 100);
    assert_ne!(payloads.get(1), first);
    assert_eq!(payloads.get(2), first);
}
