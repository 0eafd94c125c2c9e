//! Parses two schemas of one format, compares them, and validates, visits, decodes and encodes a payload.
//!
//! The first byte selects the format. If it is below 128, two schemas and a payload follow, with a zero byte after each
//! schema. Otherwise the rest are the choices of a [`grammar`], whose schemas nearly always parse. The second schema is
//! also offered to the first as a reference.
//!
//! A printed schema must parse to the same identity, and a decoded value must encode to a valid payload if it encodes
//! at all. Each operation has a small budget, so that runs are quick and memory that is not charged is noticed.

mod grammar;

use ottla_schemas::limits::INCOMPATIBILITIES_MAX;
use ottla_schemas::{Budget, Format, Framed, Import, Origin, Policy, Schema};

use self::grammar::Choices;

fn budget() -> Budget {
    Budget::new(200_000, 4 << 20)
}

pub fn check(input: &[u8]) {
    let Some((selector, rest)) = input.split_first() else { return };
    let format = Format::ALL[usize::from(*selector) % Format::ALL.len()];
    if *selector < 128 {
        let mut parts = rest.splitn(3, |byte| *byte == 0);
        let [first, second, payload] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let [first, second] = [first, second].map(String::from_utf8_lossy);
        return check_texts(format, &first, &second, payload);
    }
    let mut choices = Choices(rest);
    let [first, second] = [(); 2].map(|()| choices.schema(format));
    check_texts(format, &first, &second, &choices.payload(format));
}

fn check_texts(format: Format, first: &str, second: &str, payload: &[u8]) {
    let import = [Import { name: "other", text: second }];
    let Some(schema) = parse(format, first, &[]).or_else(|| parse(format, first, &import)) else { return };
    if let Some(other) = parse(format, second, &[]) {
        for (reader, writer, policy) in
            [(&schema, &other, Policy::Strict), (&other, &schema, Policy::Lenient)]
        {
            let found = reader.check_reads(writer, policy, &budget()).unwrap_or_default();
            assert!(found.len() <= INCOMPATIBILITIES_MAX);
        }
    }

    let bytes = [&[0, 0, 0, 0, 1], payload].concat();
    let record = Framed::parse(&bytes, None).unwrap();
    let _ = (schema.record_name(&record), schema.validate(&record, &budget()));
    if let Ok(payload) = schema.validated(&record, &budget()) {
        crate::tables::check_row(&payload, &budget());
    }
    let decoded = schema.decode(&record, &budget());
    if let Ok(encoded) = decoded.and_then(|value| schema.encode(1, value.text(), &budget())) {
        schema.validate(&Framed::parse(&encoded, None).unwrap(), &Budget::default()).unwrap();
    }
}

fn parse(format: Format, text: &str, imports: &[Import<'_>]) -> Option<Schema> {
    let (is_valid, loading) =
        (Schema::parse(format, text, imports, Origin::New, &budget()).is_ok(), budget());
    let Ok(schema) = Schema::parse(format, text, imports, Origin::Stored, &loading) else {
        assert!(!is_valid || loading.failure().is_some(), "a schema that can be registered cannot be loaded");
        return None;
    };
    let reparse = |text: String| {
        let budget = budget();
        let parsed = Schema::parse(format, &text, imports, Origin::Stored, &budget);
        budget.failure().is_none().then(|| parsed.unwrap())
    };
    let identity = schema.identity(&budget()).ok()?;
    assert_eq!(reparse(schema.text(&budget()).ok()?)?.identity(&budget()).ok()?, identity);
    reparse(schema.normalized(&budget()).ok()?);
    let _ = (schema.formatted("resolved", &budget()), schema.formatted("serialized", &budget()));
    Some(schema)
}
