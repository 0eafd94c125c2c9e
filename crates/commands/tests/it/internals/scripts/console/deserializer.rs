use ottla_commands::internals::named;

fn print(name: &str, bytes: &[u8]) -> Result<String, String> {
    named(&format!("org.apache.kafka.common.serialization.{name}Deserializer"))?(bytes)
}

#[test]
fn values_are_printed_as_in_java() {
    for (name, bytes, expected) in [
        ("Boolean", &[1][..], "true"),
        ("Boolean", &[0], "false"),
        ("ByteBuffer", b"abc", "java.nio.HeapByteBuffer[pos=0 lim=3 cap=3]"),
        ("Bytes", b"a ~\\\n\x7f\xfe", r"a ~\x5C\x0A\x7F\xFE"),
        ("Double", &1.5e10_f64.to_be_bytes(), "1.5E10"),
        ("Float", &0.1_f32.to_be_bytes(), "0.1"),
        ("Integer", &[255, 255, 255, 254], "-2"),
        ("Long", &[0, 0, 0, 0, 0, 0, 1, 0], "256"),
        ("Short", &[128, 0], "-32768"),
        ("String", b"a\xff", "a\u{fffd}"),
        ("UUID", b"A-2-12345-4-5", "0000000a-0002-2345-0004-000000000005"),
    ] {
        assert_eq!(print(name, bytes).unwrap(), expected);
    }
    assert!(print("ByteArray", b"abc").unwrap().starts_with("[B@"));
}

#[test]
fn invalid_bytes_and_other_classes_are_rejected() {
    assert_eq!(print("Short", b"abc").unwrap_err(), "3 bytes, not a 2-byte number");
    for (name, bytes) in [("Boolean", "2"), ("UUID", "1-2-3-4"), ("UUID", "1-2-3-4-x"), ("Void", "")] {
        assert!(print(name, bytes.as_bytes()).unwrap_err().contains(" bytes, not "), "{name} {bytes}");
    }
    assert!(named("my.Own").is_err_and(|error| error.contains("DoubleDeserializer")));
}
