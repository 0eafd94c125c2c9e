use ottla_mirroring::failure::Failure;
use ottla_model::{Millis, Offset};
use ottla_protocol::Records;
use ottla_record::{Batch, BatchBuilder};
use ottla_server::internals::{Problem, batches_of};

/// Returns a batch of two offsets with the first `count` of its records.
fn batch(base: i64, count: usize) -> Batch {
    let mut builder = BatchBuilder::default().base_offset(Offset(base));
    [b"a", b"b"].iter().for_each(|value| builder.append(Millis(1), None, Some(*value)));
    let whole = Batch::parse(&builder.build()).unwrap();
    let mut kept = BatchBuilder::like(&whole.header);
    whole.records().unwrap().take(count).for_each(|it| kept.append_record(&it.unwrap()));
    Batch::parse(&kept.build()).unwrap()
}

fn bases(parts: &[&[u8]], offset: i64) -> Result<Vec<i64>, Problem> {
    let batches = batches_of(Some(Records::Bytes(parts.concat().into())), Offset(offset))?;
    Ok(batches.iter().map(|it| it.header.base_offset.0).collect())
}

#[test]
fn response_ends_before_an_incomplete_or_invalid_batch() {
    let (first, second) = (batch(0, 2).bytes, batch(7, 0).bytes);
    let mut corrupt = first.to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    assert_eq!(bases(&[&first, &second, &first[..30]], 1), Ok(vec![0, 7]));
    assert_eq!(bases(&[&first, &second], 2), Ok(vec![7]));
    assert_eq!(bases(&[&second, &first], 0), Ok(vec![7]));
    assert_eq!(bases(&[&second, &corrupt], 0), Ok(vec![7]));
    assert!(bases(&[&corrupt], 0).unwrap_err().to_string().contains("checksum mismatch"));
}

#[test]
fn old_message_format_fails_the_partition() {
    let mut old = batch(3, 1).bytes.to_vec();
    old[16] = 1;
    assert_eq!(bases(&[&old], 3), Err(Failure::OldFormat { magic: 1, offset: Offset(3) }.into()));
}
