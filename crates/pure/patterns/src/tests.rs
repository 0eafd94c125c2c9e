//! The dialects, the limits of compiling, and the work of matching.

use ottla_metered::{Random, metered, seeds};

use super::Dialect::{Ecma, Java, Re2, Rust};
use super::*;

fn compiled(text: &str, dialect: Dialect) -> Pattern {
    Pattern::new(text, dialect).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn is_found(pattern: &str, text: &str) -> bool {
    compiled(pattern, Ecma).is_found_in(text, &Budget::default()).unwrap()
}

#[test]
fn lenient_syntax_matches_as_in_ecma_262() {
    for (pattern, matching, other) in [
        (r"^[\w-.]+$", "a-b.c", "a,b"),
        (r"^[\d-_]+$", "1-_", "A"),
        (r"^[+-\d]+$", "+-1", ","),
        (r"^\<a\>$", "<a>", "a"),
        (r"^\x{41}\R$", "A\r\n", "AR"),
        (r"^\p{XDigit}\h\Qa.(\E$", "f\ta.(", "g\ta.("),
        (r"^\p{Letter}\P{Lu}\pN$", "éa1", "éA1"),
        (r"^a{,2}}]{$", "a{,2}}]{", "aa"),
        (r"^[[a&&b~~]+$", "[a&b~", "c"),
        (r"^(a[]|b[^])$", "b\n", "a"),
        (r"^\cJ\c1\8\101\0\xg\e[\b]$", "\n\\c18A\0xge\u{8}", ""),
        (r"^\d\w\s\S$", "1_\u{feff}é", "١_ é"),
        (r"^.$", "é", "\r"),
        (r"^a$", "a", "a\n"),
        (r"\ba\b", "éaé", "ba"),
        (r"^(?<$x>a|b)\k<$x>\1\2$", "bbb\u{2}", "bab\u{2}"),
        (r"^(?:(a)|b)\1c$", "bc", "ac"),
        (r"^\uD83D\uDC32+\u{1F409}$", "🐲🐲🐉", "🐉🐉"),
        (r"^(?:[\uD800-\uDBFF][\uDC00-\uDFFF]|a)+$", "a🐲", "é"),
        (r"^[\u0000-\uFFFF]+$", "é🐲", ""),
        (r"(?<=^a+)b(?<!aab)(?=c)(?!cd)", "abc", "aabc"),
        (r"(?i)^É[^a]++$", "ébB", "éA"),
        (r"\Aa\/\-\Z", "a/-\n", "a/-b"),
    ] {
        assert!(is_found(pattern, matching), "{pattern} on {matching}");
        assert!(!is_found(pattern, other), "{pattern} on {other}");
    }
}

#[test]
fn invalid_and_large_expressions_have_different_errors() {
    for pattern in ["(", "a)", "[a", "*", "a**", "a\\", "[z-a]", "a{2,1}", r"\p{Nothing}", "(?<a"] {
        assert!(matches!(Pattern::new(pattern, Ecma), Err(PatternError::Invalid(_))), "{pattern}");
    }
    assert!(matches!(Pattern::new(r"(a)\2", Java), Err(PatternError::Invalid(_))));
    assert!(matches!(Pattern::new("(?=a)", Rust), Err(PatternError::Invalid(_))));
    for dialect in [Ecma, Java, Re2, Rust] {
        for pattern in ["((ab){1000}){1000}".to_owned(), "a".repeat(PATTERN_BYTES_MAX + 1)] {
            assert_eq!(Pattern::new(&pattern, dialect).err(), Some(PatternError::TooLarge));
        }
    }
}

#[test]
fn folding_the_case_of_many_large_classes_is_rejected_before_it_is_done() {
    for dialect in [Ecma, Java, Re2, Rust] {
        for class in [r"[\p{Any}]{0}", r"\p{Any}{0}", r"[\x00-\x{10FFFF}]", r"[\D]"] {
            let budget = Budget::default();
            let result = Pattern::compile(&format!("(?i){}", class.repeat(100)), dialect, &budget);
            assert_eq!(result.err(), Some(PatternError::TooLarge), "{class} in {dialect:?}");
            assert!(budget.steps_spent() <= COMPILE_STEPS_MAX);
        }
        assert!(compiled(r"(?i)[\p{L}\d]+[^x]", dialect).matches_name("É1y").unwrap());
    }
}

#[test]
fn expressions_of_a_list_share_one_budget() {
    assert!(Pattern::compile_all([r"(?i)\p{Any}"; 3], Rust).is_ok());
    let result = Pattern::compile_all([r"(?i)\p{Any}"; 200], Rust);
    assert_eq!(result.err(), Some((r"(?i)\p{Any}", PatternError::TooLarge)));
}

#[test]
fn regular_expression_takes_linear_work_where_backtracking_would_not() {
    for pattern in ["^(a+)+$", "^(a|aa)*$", "[a-z]*@", "(a*)*b", "^.*a.*a.*a.*b", "^(a{1,5}){1,}$", "a+?a+?b"]
    {
        let steps = |count| {
            let budget = Budget::default();
            assert_eq!(compiled(pattern, Ecma).is_found_in(&("a".repeat(count) + "!"), &budget), Ok(false));
            budget.steps_spent()
        };
        assert!(steps(32_000) < 20 * steps(2000) && steps(32_000) < 1_000_000, "{pattern}");
    }
}

#[test]
fn look_ahead_is_charged_for_the_text_that_it_scans() {
    let (pattern, budget) = (compiled("^(?:(?![a-z]*@)[a-z])*$", Ecma), || Budget::new(1_000_000, 1 << 20));
    assert_eq!(pattern.is_found_in(&"a".repeat(600), &budget()), Ok(true));
    assert_eq!(pattern.is_found_in(&"a".repeat(60_000), &budget()), Err(OverBudget::Steps));
    let cheap = budget();
    assert_eq!(compiled(r"^(?!\s*$).+", Ecma).is_found_in("hello world", &cheap), Ok(true));
    assert!(cheap.steps_spent() < 20);
}

#[test]
fn groups_have_the_places_of_the_leftmost_first_match() {
    let pattern = compiled(r"(?<user>\w+?)(x)?(?>@+)(?=(é))", Java);
    let found = pattern.find("é ab@@é", 0, &Budget::default()).unwrap().unwrap();
    assert_eq!([0, 1, 2, 3, 4].map(|it| found.group(it)), [Some(3..7), Some(3..5), None, Some(7..9), None]);
    assert_eq!((pattern.groups(), pattern.group_named("user")), (4, Some(1)));
    assert!(pattern.find("é ab@@é", 5, &Budget::default()).unwrap().is_none());
}

#[test]
fn re2_expression_matches_whole_names() {
    const NAMES: [&str; 10] = ["re-a", "re-ab", "pre-a", "RE-A", "a.b", "a_b", "aab", "a-1", "A", "é"];
    for (pattern, expected) in [
        ("re-[a-c]", "re-a"),
        ("re-a|aab", "re-a aab"),
        ("(^re-.*)|(^a_b$)", "re-a re-ab a_b"),
        ("(?i)re-a", "re-a RE-A"),
        ("(?P<x>r)(?i:E)-a+?", "re-a"),
        (r"\Qa.b\E", "a.b"),
        (r"\Qa.b", "a.b"),
        (r"a\056b|\x41|\x{61}ab", "a.b aab A"),
        ("a{2}b|a{,1}|a{", "aab"),
        ("a[[_]b|a[.&&]b", "a.b a_b"),
        ("a[]_-]1|a[+--]b", "a-1"),
        (r"a[^\d[:alpha:]]b", "a.b a_b"),
        (r"\p{Lu}+|a\PL\pN|\p{Greek}+", "a-1 A"),
        (r"[a-é]+|\<A", "aab é"),
        (r"\w|\p{^L}", "A"),
        (r".|a\b\S\bb", "a.b A é"),
    ] {
        let regex = compiled(pattern, Re2);
        let matched: Vec<_> = NAMES.into_iter().filter(|name| regex.matches_name(name).unwrap()).collect();
        assert_eq!(matched.join(" "), expected, "{pattern}");
    }
}

#[test]
fn invalid_re2_expression_is_rejected_with_its_reason() {
    for (pattern, reason) in [
        ("[", "missing closing ]"),
        ("(a", "missing closing )"),
        ("a)(b", "unexpected )"),
        ("*a", "missing argument to repetition operator"),
        ("a**", "invalid nested repetition operator"),
        ("a{1001}", "invalid repeat count"),
        ("a{2,1}", "invalid repeat count"),
        ("(?=a)", "invalid or unsupported Perl syntax"),
        ("(?x)a", "invalid or unsupported Perl syntax"),
        (r"(a)\1", "invalid escape sequence"),
        (r"a\", "trailing backslash at end of expression"),
        ("[z-a]", "invalid character class range"),
        ("[[:word_:]]", "invalid character class range"),
        (r"\p{Nothing}", "invalid character class range"),
        ("((a{1000}){1000}){1000}", "expression too large"),
    ] {
        assert_eq!(Pattern::new(pattern, Re2).unwrap_err().to_string(), reason, "{pattern}");
    }
}

fn expression(random: &mut Random, depth: usize) -> String {
    if depth == 0 {
        return (*random.pick(&["a", "b", "é", "[ab]", "[^a]", ".", "(?:^)", "(?:$)", "(?:a|)"])).to_owned();
    }
    let [first, second] = [0, 1].map(|_| {
        let depth = random.below(depth);
        expression(random, depth)
    });
    match random.below(4) {
        0 => format!("(?:{first}|{second})"),
        1 => format!(
            "({first}){}",
            random.pick(&["*", "+", "?", "*?", "+?", "{2}", "{0,3}", "{1,2}?", "{2,}"])
        ),
        2 => format!(
            "{}{}{second}",
            random.pick(&["a", "[aé]", "."]),
            random.pick(&["*", "+", "{1,3}", "{2,}"])
        ),
        _ => first + &second,
    }
}

#[test]
fn generated_expressions_match_what_the_regex_crate_matches() {
    for mut random in seeds(600) {
        let text = expression(&mut random, 5) + *random.pick(&["", "c"]);
        let [part, whole] = [text.clone(), format!("^(?:{text})$")].map(|it| regex::Regex::new(&it).unwrap());
        for dialect in [Ecma, Java, Re2, Rust] {
            let pattern = compiled(&text, dialect);
            for _ in 0..4 {
                let letters = &["a", "a", "a", "b", "é", "c"][..1 + random.below(6)];
                let input: String = (1..random.size(200)).map(|_| *random.pick(letters)).collect();
                let ours = (pattern.is_found_in(&input, &Budget::default()), pattern.matches_name(&input));
                let expected = (Ok(part.is_match(&input)), Ok(whole.is_match(&input)));
                assert_eq!(ours, expected, "{text} in {dialect:?} on {input}");
            }
        }
    }
}

#[test]
fn repeated_and_nested_expressions_stay_within_their_charges() {
    const PARTS: [&str; 16] = [
        "a",
        ".",
        r"\s",
        r"\h",
        r"\w+",
        r"\pL",
        r"[\p{L}\d]",
        "(a)",
        "(a|b)*",
        "a{99}",
        "(ab){99}",
        "a|",
        "[a-zé]",
        "(?=a)",
        r"(a)\1",
        "{",
    ];
    for mut random in seeds(120) {
        let (part, depth) = (*random.pick(&PARTS), random.size(40));
        let body = part.repeat(random.size(4000));
        let body = if random.below(4) == 0 { format!("[{body}]") } else { body };
        let close = *random.pick(&[")", ")*", "){2}", ")+?"]);
        let text = [*random.pick(&["", "(?i)"]), &"(".repeat(depth), &body, &close.repeat(depth)].concat();
        let (dialect, input) = (*random.pick(&[Ecma, Java, Re2, Rust]), "ab".repeat(random.size(5000)));
        let what = format!("seed {}", random.seed);
        let (pattern, budget) = metered(&what, |budget| Pattern::compile(&text, dialect, budget));
        assert!(budget.steps_spent() <= COMPILE_STEPS_MAX + 500_000, "{what}");
        if let Ok(pattern) = pattern {
            let (_, budget) = metered(&what, |budget| {
                budget.spend(budget.steps_left() - 200_000)?;
                pattern.is_found_in(&input, budget)
            });
            assert_eq!(budget.bytes_held(), 0, "{what}");
        }
    }
}
