//! The damage matrix: each file of one node, with each kind of damage, after each kind of stop.
//!
//! For each [`Setting`], a cluster writes a `history` and stops its first node. A listing of that node's directories
//! gives the cells, so a new kind of file needs no new test. Each `cell` starts a `site` from copies of the disks, and
//! checks the `promise`.
//!
//! The node stops after a checkpoint of its high watermarks. Two kinds of cell are excused: an older copy of a whole
//! disk that has missed expired tombstones, and an older copy of the dotfiles that has missed a DeleteRecords. The
//! known limits in `docs/durability.md` cover these, and a loss after the last checkpoint.

mod cell;
mod empty_majority;
mod history;
mod last_copy;
mod promise;
mod site;

use std::fmt;

use ottla_runtime::{clock, random};

use self::cell::Cell;
pub use self::empty_majority::run_empty_majority;
use self::history::Stopped;
pub use self::last_copy::{Successor, run_return_of_leader};
use self::promise::Outcome;

/// The place of the damaged node among the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replicas {
    /// It is also the only controller.
    One,
    /// It is the last member of the ISR, and starts first.
    LeadsNext,
    /// It is also one of three controllers.
    Follows,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Clean,
    Killed,
    PowerCut,
}

/// What the cells of one stopped cluster have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    pub replicas: Replicas,
    pub has_elr: bool,
    pub stop: Stop,
}

/// The outcomes of the cells that have run.
#[derive(Debug, Default)]
pub struct Report {
    pub served: usize,
    /// The cells in which the node has named lost offsets.
    pub reported: usize,
    /// The cells in which it has refused to start.
    pub refused: usize,
    /// The cells that a known limit covers.
    pub excused: usize,
    /// The failed writes and syncs of files that are not written again. They count as no cell.
    pub missed: usize,
    pub failures: Vec<String>,
}

impl Setting {
    pub fn all() -> impl Iterator<Item = Self> {
        [Replicas::One, Replicas::LeadsNext, Replicas::Follows].into_iter().flat_map(|replicas| {
            [Stop::Clean, Stop::Killed, Stop::PowerCut]
                .into_iter()
                .flat_map(move |stop| [true, false].map(|has_elr| Self { replicas, has_elr, stop }))
        })
    }

    /// Runs the cells whose name `is_wanted`.
    pub fn run(self, is_wanted: &mut dyn FnMut(&str) -> bool, report: &mut Report) {
        random::set_for_thread(Some(0));
        match Stopped::prepare(self) {
            Ok(stopped) => {
                for cell in Cell::all(&stopped).iter().filter(|cell| is_wanted(&cell.to_string())) {
                    random::set_for_thread(Some(1));
                    report.add(cell, cell.run());
                }
            }
            Err(error) => report.failures.push(format!("{self}: {error}")),
        }
        random::set_for_thread(None);
        clock::set_for_thread(None);
    }
}

impl Report {
    fn add(&mut self, cell: &Cell<'_>, outcome: Result<Outcome, String>) {
        match outcome {
            Ok(Outcome::Served) => self.served += 1,
            Ok(Outcome::Reported) => self.reported += 1,
            Ok(Outcome::Refused) => self.refused += 1,
            Ok(Outcome::Excused) => self.excused += 1,
            Ok(Outcome::Missed) => self.missed += 1,
            Err(error) => self.failures.push(format!("{cell}: {error}")),
        }
    }

    pub fn cells(&self) -> usize {
        self.served + self.reported + self.refused + self.excused + self.failures.len()
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {} {:?}", self.replicas, if self.has_elr { "Elr" } else { "Isr" }, self.stop)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { served, reported, refused, excused, missed, failures } = self;
        failures.iter().try_for_each(|failure| writeln!(f, "{failure}"))?;
        write!(f, "{} cells: {served} served, {reported} reported, {refused} refused, ", self.cells())?;
        write!(f, "{excused} excused, {} failed; {missed} faults did not strike", failures.len())
    }
}
