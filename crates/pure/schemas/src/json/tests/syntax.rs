//! JSON texts and their numbers. `serde_json` is the reference for the syntax.

use ottla_metered::seeds;

use super::*;

fn decode(payload: &[u8]) -> Option<String> {
    parse(&json!({})).decode(payload, &Budget::default()).ok()
}

#[test]
fn edited_texts_are_read_as_serde_json_reads_them() {
    let text =
        r#"{"b":[1,-20,0.5,true,null,{}],"é\n":"a\u00e9\"é\ud83d\ude00\/\u0001é","a":{"b":[]},"b\t":0}"#;
    for mut random in seeds(3000) {
        let mut bytes = text.as_bytes().to_vec();
        for _ in 0..random.below(3) {
            let (at, inserted) = (random.below(bytes.len()), random.below(2));
            let byte = *random.pick(b"{}[]\",:\\ \nabu0d8.-+\xc3");
            bytes.splice(at..at + random.below(2), std::iter::repeat_n(byte, inserted));
        }
        let reprinted = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).ok().map(|it| it.to_string());
        let decoded = decode(&bytes).map(|it| reprinted(it.as_bytes()).unwrap());
        assert_eq!(decoded, reprinted(&bytes), "{}", String::from_utf8_lossy(&bytes));
    }
    assert_eq!(decode(text.as_bytes()), Some(text.parse::<Value>().unwrap().to_string()));
}

#[test]
fn repeated_name_has_its_first_place_and_its_last_value() {
    assert_eq!(decode(br#"{"b":1,"a":2,"\u0062":3}"#).unwrap(), r#"{"b":3,"a":2}"#);
    let schema = parse(&json!({"maxProperties": 1, "properties": {"a": {"type": "null"}}}));
    assert_eq!(validate_text(&schema, r#"{"a":1,"a":null}"#), Ok(()));
    assert!(validate_text(&schema, r#"{"a":null,"a":1}"#).is_err());
}

#[test]
fn long_numbers_keep_their_digits() {
    let record = r#"{"wei":123456789012345678901234,"amount":12345678901234567.89,"far":1.0E+999}"#;
    assert_eq!(decode(record.as_bytes()).unwrap(), record);
    let (texts, budget) =
        ([1, 2].map(|it| format!(r#"{{"const":10000000000000000000{it}}}"#)), &Budget::default());
    let [first, second] = [&texts[0], &texts[1]].map(|it| parse_text(it));
    assert_eq!([first.text(budget).unwrap(), second.normalized(budget).unwrap()], texts);
    assert_ne!(first.identity(budget), second.identity(budget));
    assert_ne!(JsonSchema::sketch(&texts[0], budget), JsonSchema::sketch(&texts[1], budget));
}

#[test]
fn identity_depends_on_the_value_of_a_number_and_not_on_its_spelling() {
    // In ascending order. The first spelling is the canonical one.
    let numbers: [&[&str]; 9] = [
        &["-1e400", "-10e399"],
        &["-1.5", "-1.50", "-15e-1", "-0.015E2"],
        &["0", "-0", "0.0", "-0.0e99999999999999999999999"],
        &["1e-30", "0.0010e-27"],
        &["0.0025", "2.5e-3"],
        &["10.01", "1001e-2"],
        &["1000", "1.0e3", "1000.0", "1E+3", "100000e-2"],
        &["100000000000000000000", "1e+20"],
        &["12e21", "12000000000000000000000"],
    ];
    let budget = &Budget::default();
    for (rank, spellings) in numbers.iter().enumerate() {
        let texts: Vec<_> = spellings.iter().map(|it| format!(r#"{{"minimum":{it}}}"#)).collect();
        let canonical = &texts[0];
        for text in &texts {
            let schema = parse_text(text);
            assert_eq!(&schema.identity(budget).unwrap(), canonical);
            assert_eq!(JsonSchema::sketch(text, budget), JsonSchema::sketch(canonical, budget));
            for (other, spellings) in numbers.iter().enumerate() {
                spellings.iter().for_each(|it| assert_eq!(validate_text(&schema, it).is_ok(), other >= rank));
            }
        }
    }
}

#[test]
fn multiples_agree_with_integer_arithmetic() {
    for mut random in seeds(300) {
        let divisor = (random.size(1 << 40) as u128 * random.size(1 << 40) as u128) << random.below(8);
        let (number, zeros) = (divisor * random.size(1000) as u128 / random.size(8) as u128, random.below(5));
        let schema = parse_text(&format!(r#"{{"multipleOf":{divisor}e-7}}"#));
        let is_valid = validate_text(&schema, &format!("{number}e-{}", 7 - zeros)).is_ok();
        assert_eq!(is_valid, (number * 10_u128.pow(zeros as u32)).is_multiple_of(divisor), "{}", random.seed);
    }
}
