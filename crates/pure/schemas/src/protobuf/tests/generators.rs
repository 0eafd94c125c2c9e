//! Schemas and payloads that are nested, repeated, self-referring or widely expanding.

use super::{wrapped, written};

/// The lengths of names and the depth of nesting, beside the number of repetitions.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    pub count: usize,
    /// At most 300.
    pub name_bytes: usize,
    /// At most 90.
    pub depth: usize,
}

/// Joins a text for each of `count` valid field numbers.
fn each(count: usize, item: impl Fn(usize) -> String) -> String {
    (20_000..20_000 + count).map(item).collect()
}

pub fn schemas(Size { count, name_bytes, depth }: Size) -> Vec<(&'static str, String)> {
    let name = "n".repeat(name_bytes);
    let repeat =
        |item: &str| each(count, |number| item.replace('#', &number.to_string()).replace('$', &name));
    let message = |item: &str| format!("package {name}; message M {{ {} }}", repeat(item));
    let nested = |inner: String| format!("{}{inner}{}", "message M {".repeat(depth), "}".repeat(depth));
    let option = |value: String| {
        format!(
            "import 'google/protobuf/descriptor.proto'; option (r) = {value}; enum E {{ {name} = 0; }}
            message R {{ R r = 1; repeated E e = 2; repeated float f = 3; map<string, R> m = 4; repeated R {name} = 5;
                repeated bool b = 6 [retention = RETENTION_SOURCE]; }}
            extend google.protobuf.FileOptions {{ R r = 5000; }}"
        )
    };
    let deep = |inner: String| option(format!("{}{{ {inner} }}{}", "{ r ".repeat(depth), "}".repeat(depth)));
    vec![
        ("empty messages", format!("package {name}; {}", repeat("message M#{}"))),
        ("fields with long names", message("int32 $# = #;")),
        ("self-referring fields", message("M f# = #;")),
        ("required fields", message("required bool f# = #;")),
        ("defaults", message("float f# = # [default = 1e-38, json_name = '$'];")),
        ("maps before messages", message("map<string, M> f# = #; message N# { N# n = 1; }")),
        ("groups", message("group G# = # { G# g = 1; }")),
        ("oneofs", message("oneof o$# { M f# = #; }")),
        ("optional fields", format!("syntax = 'proto3'; {}", message("optional M $# = #;"))),
        (
            "features",
            format!(
                "edition = '2024'; {}",
                message("map<int32, M> f# = # [features.utf8_validation = NONE];")
            ),
        ),
        ("reserved", message("reserved #; reserved '$#';")),
        ("ranges", message("extensions #1, #3, #5, #7 [(a) = '$'];")),
        ("extensions", format!("package {name}; message M {{}} extend M {{ {} }}", repeat("M e# = #;"))),
        ("enum values", format!("enum E {{ {} }} message M {{ E e = 1; }}", repeat("$# = #;"))),
        (
            "methods",
            format!("package {name}; message M {{}} service S {{ {} }}", repeat("rpc R#(M) returns (M);")),
        ),
        ("imports", repeat("import 'google/protobuf/any.proto';")),
        ("distant types", format!("message T {{}} {}", nested(repeat("T f# = #;")))),
        ("near misses", format!("message M {{ message T {{}} {} }}", nested(repeat("M.T f# = #;")))),
        ("unknown options", repeat("option (a#).b.c = { d: [1, 'x'] };")),
        ("enum options", deep(format!("e: [{}]", repeat("0,")))),
        ("float options", deep(format!("f: [{}]", repeat("#e-40,")))),
        ("stripped options", deep(format!("b: [{}]", repeat("true,")))),
        ("map options", deep(repeat("m { key: '$#' }"))),
        ("message options", deep(repeat("$ {}"))),
        ("escapes", format!("option go_package = {};", repeat("'\\1\\n$' "))),
        ("comments", format!("{} message M {{}}", repeat("/* $ */ // $\n;"))),
    ]
}

/// The schema of [`payloads`].
pub fn payload_schema(Size { name_bytes, .. }: Size) -> String {
    let name = "n".repeat(name_bytes);
    format!(
        "syntax = 'proto3'; import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
        import 'google/protobuf/timestamp.proto'; message Top {{ M m = 1; }}
        enum E {{ {name} = 0; }} message W {{ {} }}
        message M {{ M m = 1; repeated M list = 2; repeated E e = 3; repeated float f = 4; map<string, E> map = 5;
            repeated W w = 6; repeated google.protobuf.Any any = 7; string s = 8; google.protobuf.ListValue v = 9;
            repeated google.protobuf.Timestamp t = 10; oneof o {{ int32 x = 11; M y = 12; }} }}",
        each(20, |number| format!("E {name}{number} = {number};"))
    )
}

pub fn payloads(Size { count, name_bytes, depth }: Size) -> Vec<(&'static str, Vec<u8>)> {
    let nested = |inner: Vec<u8>| (0..depth).fold(inner, |inner, _| wrapped(1, &inner));
    let any = |inner: &[u8]| wrapped(7, &[wrapped(1, b"x/M"), wrapped(2, inner)].concat());
    let keys = written(|out| {
        for index in 0..count {
            out.message(5, |out| out.bytes(1, format!("{:name_bytes$}", index * 7919 % count)));
        }
    });
    let unknown = b"\x78\x00".repeat(count);
    vec![
        ("merged messages", nested(b"\x0a\x00".repeat(count))),
        ("empty messages", nested(b"\x12\x00".repeat(count))),
        ("packed enums", nested(wrapped(3, &vec![0; count]))),
        ("floats", nested(wrapped(4, &1.234_567_8e-38_f32.to_le_bytes().repeat(count)))),
        ("keys", nested(keys)),
        ("default values", nested(b"\x32\x00".repeat(count))),
        ("many anys", nested(any(b"\xff").repeat(count))),
        ("nested anys", wrapped(1, &(0..depth / 2).fold(unknown.clone(), |inner, _| any(&inner)))),
        ("escapes", nested(wrapped(8, "\u{1}é".repeat(count).as_bytes()))),
        ("values", nested(wrapped(9, &b"\x0a\x02\x32\x00".repeat(count)))),
        ("times", nested(b"\x52\x02\x10\x01".repeat(count))),
        ("choices", nested(b"\x62\x00\x58\x01".repeat(count))),
        ("unknown groups", [vec![0x7b; depth], unknown, vec![0x7c; depth]].concat()),
    ]
}
