//! The context in which a cell measures one subject.

use std::cell::RefCell;
use std::path::Path;

use crate::Options;
use crate::report::{Report, Target};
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
}

impl Bench<'_> {
    /// Notes a figure whose name consists of the cell's name and `figure`.
    pub fn note(&self, figure: &str, unit: &'static str, target: Target, value: f64) {
        self.note_as(&self.name(figure), unit, target, value);
    }

    /// Notes a figure under its full name.
    pub fn note_as(&self, name: &str, unit: &'static str, target: Target, value: f64) {
        self.report.borrow_mut().note(self.implementation, name, unit, target, value);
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
