use ottla_commands::internals::pairs;

#[test]
fn brackets_keep_commas() {
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(pairs("a=1,b=[x,y=z], c = ,"), Ok(vec![pair("a", "1"), pair("b", "x,y=z"), pair("c", "")]));
    assert!(pairs("a").is_err() && pairs("").is_err() && pairs("a=b=c").is_err());
}
