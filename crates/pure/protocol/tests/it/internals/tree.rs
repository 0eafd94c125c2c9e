use bytes::Bytes;
use ottla_protocol::Tree;

#[test]
fn trees_print_as_json() {
    let tree = Tree::Struct(vec![
        ("Name", Tree::String("a\"\n".into())),
        ("Ids", Tree::Array(vec![Tree::Int(-1), Tree::Null, Tree::Float(1.0), Tree::Bool(true)])),
        ("Salt", Tree::Bytes(Bytes::from_static(&[0, 255]))),
    ]);
    let json = r#"{"Name":"a\"\u000a","Ids":[-1,null,1.0,true],"Salt":"hex:00ff"}"#;
    assert_eq!(tree.to_string(), json);
}
