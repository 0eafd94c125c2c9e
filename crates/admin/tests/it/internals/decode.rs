use ottla_admin::decode::Number;
use serde_json::json;

#[test]
fn numbers_are_big_endian_and_need_their_exact_size() {
    assert_eq!(Number::Signed(2).read(&[0xff, 0xfe]), Ok(json!(-2)));
    assert_eq!(Number::Signed(8).read(&i64::MIN.to_be_bytes()), Ok(json!(i64::MIN)));
    assert_eq!(Number::Unsigned(8).read(&[0xff; 8]), Ok(json!(u64::MAX)));
    assert_eq!(Number::Float(4).read(&0.1f32.to_be_bytes()), Ok(json!(0.1)));
    assert_eq!(Number::Float(8).read(&f64::NAN.to_be_bytes()), Ok(json!("NaN")));
    assert_eq!(Number::Signed(4).read(&[1]), Err("its length is 1, and that of the number is 4".into()));
}
