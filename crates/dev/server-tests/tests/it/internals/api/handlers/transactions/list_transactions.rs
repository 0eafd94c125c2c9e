use ottla_server::internals::keep_matching;

fn matching<'a>(pattern: &str, ids: &[&'a str]) -> Option<Vec<&'a str>> {
    let mut ids = ids.to_vec();
    keep_matching(&mut ids, pattern, |it| it).map(|()| ids)
}

#[test]
fn pattern_matches_whole_ids_in_the_syntax_of_re2() {
    for (pattern, id, other) in [
        ("app|tx", "tx", "app-tx"),
        ("app-.*", "app-é", "my-app-1"),
        (r"\w{40}-[\d.]+", &*format!("{}-1.2", "a".repeat(40)), &*format!("{}-1.2", "é".repeat(40))),
        (r"\Qa.(b\E.", "a.(bc", "ax(bc"),
        (r"(?i)TX\\d\S", r"tx\d1", r"tx\d "),
    ] {
        assert_eq!(matching(pattern, &[id, other]), Some(vec![id]), "{pattern}");
    }
}

#[test]
fn invalid_or_costly_pattern_is_rejected() {
    let folded = format!("(?i){}", r"\p{Any}{0}".repeat(1000));
    for pattern in ["(", "a)(b", "a\\", "*", "((ab){1000}){1000}", &folded] {
        assert_eq!(matching(pattern, &[]), None, "{pattern}");
    }
    assert_eq!(matching("(.*a){1000}b", &[&*"a".repeat(30_000)]), None);
}
