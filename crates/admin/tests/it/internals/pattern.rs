use ottla_admin::internals::choose;
use ottla_admin::pattern::{Glob, TopicRegex};

fn matches(glob: &str, name: &str) -> bool {
    glob.parse::<Glob>().unwrap().matches(name)
}

#[test]
fn glob_matches_whole_names() {
    assert!(
        matches("*", "") && matches("*", "orders") && matches("o*s", "orders") && matches("o*d*", "orders")
    );
    assert!(matches("order?", "orders") && !matches("order?", "order") && !matches("o*x", "orders"));
    assert!(!matches("order", "orders") && !matches("orders", "order"));
    assert!("".parse::<Glob>().is_err());
}

#[test]
fn glob_treats_only_star_and_question_mark_as_special() {
    for literal in ["[ab]", "{a,b}", "a\\", "[", "}", "!a", "a/", "a.", "..", "ü"] {
        assert!(matches(literal, literal) && !matches(literal, "a"), "{literal}");
        assert!(matches(&format!("*{literal}"), &format!("x/\n{literal}")), "{literal}");
    }
    assert!(!matches("**/a", "a") && !matches("a/**/b", "a/b") && matches("a?b", "a/b"));
    assert!(matches("*.", "a.") && matches("*.b", "a/.b") && !matches("*.b", "a.b/"));
}

#[test]
fn plain_names_must_exist_but_globs_may_match_nothing() {
    let chosen = |all: &[&str], globs: &[&str]| {
        choose(all.iter().copied(), &globs.iter().map(|glob| glob.parse().unwrap()).collect::<Vec<_>>())
    };
    let all = ["b", "a", "ab"];
    assert_eq!(chosen(&all, &[]).unwrap(), ["a", "ab", "b"]);
    assert_eq!(chosen(&all, &["a*", "a"]).unwrap(), ["a", "ab"]);
    assert_eq!(chosen(&["a", "a*"], &["a*"]).unwrap(), ["a*"]);
    assert!(chosen(&all, &["x*"]).unwrap().is_empty());
    assert_eq!(chosen(&all, &["x"]).unwrap_err(), "x");
}

#[test]
fn regex_has_javas_syntax() {
    for (pattern, matching, other) in [
        ("^(?!__).*", "orders", "__consumer_offsets"),
        (".*(?<!-dlq)", "orders", "orders-dlq"),
        (".*(?<!-(changelog|repartition))", "app-log", "app-changelog"),
        (r".*(?<=-v\d?)", "a-v2", "a-2"),
        (r"(\w+)-\1", "a-a", "a-b"),
        (r"\Qa.b\E\p{Digit}++", "a.b1", "a-b1"),
        ("(?i)ORDERS", "orders", "order"),
    ] {
        let regex = TopicRegex::new(pattern).unwrap();
        assert_eq!((regex.matches(matching), regex.matches(other)), (Ok(true), Ok(false)), "{pattern}");
    }
}

#[test]
fn regex_matches_whole_names() {
    let pattern = TopicRegex::new("'orders, t-.*'").unwrap();
    assert_eq!(
        ["orders", "t-1", "my-orders"].map(|name| pattern.matches(name).unwrap()),
        [true, true, false]
    );
    assert_eq!(TopicRegex::new("t[").unwrap_err().to_string(), "t[ is an invalid regex.");
}
