use ottla_admin::internals::compare;

#[test]
fn numbers_are_ordered_exactly_in_any_notation() {
    let ascending = [
        "-1e400",
        "-9007199254740993",
        "-9007199254740992",
        "-0.5 -.5 -5e-1",
        "0 -0 0.000 0e99",
        "1e-400",
        "0.05 5E-2 0.0500",
        "0.1",
        "0.10000000000000000001",
        "9",
        "10 10.0 1e1 +10 010 0.1e+2 100e-1 10.",
        "9007199254740992",
        "9007199254740993 9007199254740993.0",
        "340282366920938463463374607431768211456",
        "340282366920938463463374607431768211457",
        "1e99999999999999999999999999",
    ];
    let all = (0..).zip(ascending).flat_map(|(rank, equal)| equal.split(' ').map(move |it| (rank, it)));
    for (left_rank, left) in all.clone() {
        for (right_rank, right) in all.clone() {
            assert_eq!(compare(left, right), Some(i32::cmp(&left_rank, &right_rank)), "{left} {right}");
        }
    }
}

#[test]
fn other_text_is_not_a_number() {
    for text in ["", "-", ".", "e5", "1e", "1e+", "--1", "1.2.3", "0x10", "NaN", "1 ", "٣"] {
        assert_eq!(compare("1", text), None, "{text}");
    }
}
