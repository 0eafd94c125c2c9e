//! Parses two schemas of one format, compares them, and validates, decodes and encodes a payload.
//!
//! The input is a byte that selects the format, and then two schemas and a payload with a zero byte after each schema.
//! The second schema is also offered to the first as a reference. A printed schema must parse to the same identity, and
//! a decoded value must encode to a valid payload if it encodes at all.

use ottla_schemas::limits::{Budget, INCOMPATIBILITIES_MAX};
use ottla_schemas::{Format, Framed, Import, Origin, Policy, Schema};

pub fn check(input: &[u8]) {
    let Some((selector, rest)) = input.split_first() else { return };
    let format = Format::ALL[usize::from(*selector) % Format::ALL.len()];
    let mut parts = rest.splitn(3, |byte| *byte == 0);
    let [first, second, payload] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let [first, second] = [first, second].map(String::from_utf8_lossy);

    let import = [Import { name: "other", text: &second }];
    let Some(schema) = parse(format, &first, &[]).or_else(|| parse(format, &first, &import)) else { return };
    if let Some(other) = parse(format, &second, &[]) {
        let mut budget = Budget::default();
        for (reader, writer, policy) in
            [(&schema, &other, Policy::Strict), (&other, &schema, Policy::Lenient)]
        {
            let found = reader.check_reads(writer, policy, &mut budget).unwrap_or_default();
            assert!(found.len() <= INCOMPATIBILITIES_MAX);
        }
    }

    let bytes = [&[0, 0, 0, 0, 1], payload].concat();
    let record = Framed::parse(&bytes, None).unwrap();
    let _ = (schema.record_name(&record), schema.validate(&record));
    if let Ok(encoded) = schema.decode(&record).and_then(|value| schema.encode(1, &value)) {
        schema.validate(&Framed::parse(&encoded, None).unwrap()).unwrap();
    }
}

fn parse(format: Format, text: &str, imports: &[Import<'_>]) -> Option<Schema> {
    let is_valid = Schema::parse(format, text, imports, Origin::New).is_ok();
    let Ok(schema) = Schema::parse(format, text, imports, Origin::Stored) else {
        assert!(!is_valid, "a schema that can be registered cannot be loaded");
        return None;
    };
    let reparse = |text: String| Schema::parse(format, &text, imports, Origin::Stored).unwrap();
    assert_eq!(reparse(schema.text()).identity(), schema.identity());
    reparse(schema.normalized());
    let _ = (schema.formatted("resolved"), schema.formatted("serialized"));
    Some(schema)
}
