//! A segment file that somebody replaces while the journal has entries for it.

use ottla_commit_log::disk::write_file_atomically;

use super::workload::Step::*;
use super::workload::Workload;
use crate::support::*;

#[test]
fn entries_are_retired_only_when_the_file_that_has_the_name_has_them() {
    const SEGMENT: &str = "00000000000000000000.log";
    let mut workload = Workload::after(&[]);
    write_file_atomically(&workload.disk, &path_of(SEGMENT), &read(&workload.disk, SEGMENT)).unwrap();
    for _ in 0..2 {
        workload.run(&[Small(0), Commit, Maintain(0), Maintain(30_000), Maintain(0)]).unwrap();
        workload.check_power_loss();
    }
    assert_eq!(workload.ledgers[0].acknowledged.0, 3);
}
