use ottla_admin::filter::{Condition, Document};

#[test]
fn numbers_compare_as_numbers_and_the_rest_as_text() {
    let json = r#"{"n": 10, "s": "10", "t": "a=b", "e": "", "on": true, "no": null, "o": {"a": [1, 2]}}"#;
    let document = Document::parse(json.as_bytes()).unwrap();
    let holds = |text: &str| text.parse::<Condition>().unwrap().holds(&document);
    let all =
        r#"n>9; n >= 1e1;n<=10;n=10.0;n!=9;n!=ten;n="10";n<"9";s<9;s=10;t=a=b;t>a;t="a\u003db";e=;on=true"#;
    for text in all.split(';').chain(["no=null", r#"o={"a":[1,2]}"#, "o.a.1=2"]) {
        assert!(holds(text), "{text}");
    }
    for text in "n<10;n>10;n!=10.0;s=10.0;s>9;t=A=B;e!=;on=1;missing!=1;missing=null;n.a!=1".split(';') {
        assert!(!holds(text), "{text}");
    }
}

#[test]
fn malformed_condition_is_rejected() {
    for text in ["", "a", "=5", "a..b=1", "a.=1", "a!5", "a==5", "a=>5", "a<>5", "a>", "a>= ", "a=\"x"] {
        assert!(text.parse::<Condition>().is_err(), "{text}");
    }
}
