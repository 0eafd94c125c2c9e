//! The context in which a cell measures one subject.

use std::cell::{Cell, RefCell};
use std::path::Path;

use crate::Options;
use crate::load::Run;
use crate::report::{Report, Target, Value};
use crate::subject::Implementation;

/// The context of one cell and one subject.
pub struct Bench<'a> {
    pub cell: &'a str,
    pub implementation: Implementation,
    /// The parent of the nodes' directories.
    pub home: &'a Path,
    /// The binary of the subject, if that is a build of Ottla.
    pub ottla: &'a Path,
    pub options: &'a Options,
    pub report: RefCell<&'a mut Report>,
    /// The share of the JVMs' CPU time that their compilers took in the last measurement. It is noted with each figure.
    pub compiler_share: Cell<f64>,
}

impl Bench<'_> {
    /// Notes a figure whose name consists of the cell's name and `figure`.
    pub fn note(&self, figure: &str, unit: &'static str, target: Target, value: f64) {
        self.note_as(&self.name(figure), unit, target, value);
    }

    /// Notes a figure under its full name.
    pub fn note_as(&self, name: &str, unit: &'static str, target: Target, value: f64) {
        self.note_with_timeline(name, unit, target, value, Vec::new());
    }

    /// Like [`Self::note_as`], with the figure's value in each second of its run.
    pub fn note_with_timeline(
        &self,
        name: &str,
        unit: &str,
        target: Target,
        number: f64,
        timeline: Vec<f64>,
    ) {
        let value = Value { number, compiler_share: self.compiler_share.get(), timeline };
        self.report.borrow_mut().note(self.implementation.name(), name, unit, target, value);
    }

    /// Returns whether the latencies of a paced run count. Those of a reference that fell behind its schedule show only
    /// the length of its queue. Ottla's always count.
    pub fn counts_latency(&self, run: &Run) -> bool {
        let counts = run.is_on_schedule || self.implementation.is_ottla();
        if !run.is_on_schedule {
            eprintln!("  warning: {} fell behind the schedule", self.implementation.name());
        }
        counts
    }

    /// Returns the full name of one of the cell's figures.
    pub fn name(&self, figure: &str) -> String {
        let words: Vec<&str> = [self.cell].into_iter().chain(figure.split_whitespace()).collect();
        words.join(" ")
    }

    /// Returns an earlier figure by its full name.
    pub fn value(&self, implementation: Implementation, name: &str) -> Option<f64> {
        self.report.borrow().value(implementation, name)
    }
}
