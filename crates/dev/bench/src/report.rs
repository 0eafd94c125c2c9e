//! The figures of a run, and the files that store and show them.

mod chart;
mod figure;
mod svg;
mod tables;
mod timeline;

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value as Json;

use self::figure::Figure;
pub use self::figure::{PACED_P99, Target, Value};
use crate::Options;
use crate::subject::Implementation;

#[derive(Default)]
pub struct Report {
    /// In the order in which they were first noted.
    figures: Vec<Figure>,
    /// The figures of `--saved`.
    saved: Vec<Figure>,
    /// The cell that is being measured.
    cell: String,
    /// A paragraph about the machine, unless the figures are from a file.
    machine: String,
}

impl Report {
    /// Creates a report that takes the values of unmeasured subjects from the file of an earlier run.
    pub fn new(saved: Option<&Path>) -> Result<Self> {
        Ok(Self { saved: saved.map(read).transpose()?.unwrap_or_default(), ..Self::default() })
    }

    /// Loads the figures of an earlier run instead of measuring them.
    pub fn load(&mut self, file: &Path) -> Result<()> {
        self.figures = read(file)?;
        Ok(())
    }

    /// Notes the processor and the congestion control of this machine, on which the fetch cells depend.
    pub fn describe_machine(&mut self) {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let (processors, algorithm) =
            (read("/proc/cpuinfo"), read("/proc/sys/net/ipv4/tcp_congestion_control"));
        let model = processors.lines().find_map(|line| line.strip_prefix("model name")?.split_once(':'));
        let known =
            |text: &str| if text.trim().is_empty() { "unknown".into() } else { text.trim().to_owned() };
        let (model, algorithm) = (known(model.unwrap_or_default().1), known(&algorithm));
        self.machine = format!("Processor: {model}. Default congestion control: {algorithm}.\n\n");
    }

    /// Sets the cell to which new figures belong.
    pub fn begin_cell(&mut self, cell: &str) {
        cell.clone_into(&mut self.cell);
    }

    /// Notes the value of a figure in one of [`figure::COLUMNS`]. A value that is not finite counts as not measured. Of
    /// the values of several rounds, the best one is kept.
    pub fn note(&mut self, column: &'static str, name: &str, unit: &str, target: Target, value: Value) {
        let index = self.figures.iter().position(|figure| figure.name == name).unwrap_or_else(|| {
            let (cell, name, unit) = (self.cell.clone(), name.to_owned(), unit.to_owned());
            self.figures.push(Figure { cell, name, unit, target, values: Default::default() });
            self.figures.len() - 1
        });
        if value.number.is_finite() {
            let mark = if value.is_cold() { figure::COLD_MARK } else { "" };
            eprintln!("  {column:8} {name}: {:.3}{mark} {unit}", value.number);
            self.figures[index].keep_best(column, value);
        }
    }

    /// Returns a subject's value from this run, or else from the saved figures.
    pub fn value(&self, implementation: Implementation, name: &str) -> Option<f64> {
        let mut figures = self.figures.iter().chain(&self.saved).filter(|figure| figure.name == name);
        figures.find_map(|figure| figure.value(implementation.name()))
    }

    pub fn has_figures_of(&self, implementation: Implementation) -> bool {
        self.figures.iter().any(|figure| figure.value(implementation.name()).is_some())
    }

    /// Returns the figures, with the saved values where this run has none.
    fn merged(&self) -> Vec<Figure> {
        let mut figures = self.figures.clone();
        for figure in &mut figures {
            let Some(earlier) = self.saved.iter().find(|earlier| earlier.name == figure.name) else {
                continue;
            };
            for (column, value) in &earlier.values {
                figure.values.entry(column).or_insert_with(|| value.clone());
            }
        }
        figures
    }

    pub fn to_text(&self) -> String {
        self.machine.clone() + &tables::text(&self.merged())
    }

    /// Saves the figures so far, so that they survive an interrupted run. A pipe or terminal gets only the final ones.
    pub fn save_progress(&self, options: &Options) -> Result<()> {
        let file = options.json.as_ref().filter(|file| file.symlink_metadata().is_ok_and(|it| it.is_file()));
        file.map_or(Ok(()), |file| write(file, &to_json(&self.merged())))
    }

    /// Writes the files that the options name.
    pub fn write_outputs(&self, options: &Options) -> Result<()> {
        let figures = self.merged();
        if let Some(file) = &options.json {
            write(file, &to_json(&figures))?;
        }
        if let Some(file) = &options.markdown {
            write(file, &(self.machine.clone() + &tables::markdown(&figures)))?;
        }
        if let Some(dir) = &options.charts {
            for (name, svg) in chart::draw_all(&figures) {
                write(&dir.join(format!("{name}.svg")), &svg)?;
            }
        }
        Ok(())
    }
}

/// Fails before the measurement if an output cannot be written. Existing files keep their content.
pub fn check_outputs(options: &Options) -> Result<()> {
    if let Some(dir) = &options.charts {
        fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
    }
    for file in options.json.iter().chain(&options.markdown) {
        File::options()
            .create(true)
            .append(true)
            .open(file)
            .with_context(|| format!("write {}", file.display()))?;
    }
    Ok(())
}

fn to_json(figures: &[Figure]) -> String {
    format!("{:#}\n", Json::from_iter(figures.iter().map(Figure::to_json)))
}

fn read(file: &Path) -> Result<Vec<Figure>> {
    let parse = || -> Result<_> {
        let rows: Vec<Json> = serde_json::from_str(&fs::read_to_string(file)?)?;
        rows.iter().map(Figure::from_json).collect()
    };
    parse().with_context(|| format!("read the figures in {}", file.display()))
}

fn write(file: &Path, text: &str) -> Result<()> {
    fs::write(file, text).with_context(|| format!("write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subject::Implementation::{Baseline, Kafka, Limit, Ottla};

    fn example() -> Report {
        let mut report = Report::default();
        let mut note = |cell: &str, figure: &str, target, values: &[(Implementation, f64)]| {
            report.begin_cell(cell);
            for (implementation, value) in values {
                report.note(
                    implementation.name(),
                    format!("{cell} {figure}").trim(),
                    "s/GiB",
                    target,
                    (*value).into(),
                );
            }
        };
        note("produce-a", "", Target::OfLimit(1.2), &[(Kafka, 8.0), (Ottla, 1.1), (Limit, 1.0)]);
        note("produce-b", "", Target::OfLimit(1.2), &[(Kafka, 8.0), (Ottla, 1.8), (Limit, 1.0)]);
        note("sync", "rate", Target::AtLeastOfKafka(5.0), &[(Kafka, 1000.0), (Ottla, 2000.0)]);
        note("cold", "a<b", Target::OfKafka(0.5), &[(Kafka, f64::NAN), (Ottla, 3.0)]);
        report
    }

    #[test]
    fn targets_are_sorted_by_their_distance() {
        let markdown = tables::markdown(&example().merged());
        let rows: Vec<&str> = markdown.lines().skip(4).take(4).collect();
        let expected = [
            "| sync | rate | 2,000 s/GiB | 2.00 | at least 5 of Kafka | 2.50 | MISSED |",
            "| produce-b | cpu | 1.80 s/GiB | 1.80 | at most 1.2 of the limit | 1.50 | MISSED |",
            "| produce-a | cpu | 1.10 s/GiB | 1.10 | at most 1.2 of the limit | 0.917 | met |",
            "| cold | a<b | 3.00 s/GiB | - | at most 0.5 of Kafka | - | not measured |",
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn each_build_keeps_its_lowest_cost_and_highest_rate_over_the_rounds() {
        let mut report = Report::default();
        for (build, value) in [(Ottla, 2.0), (Baseline, 4.0), (Baseline, 10.0), (Ottla, 1.0)] {
            report.note(build.name(), "cpu", "s/GiB", Target::OfBaseline(0.5), value.into());
            report.note(build.name(), "rate", "MiB/s", Target::None, value.into());
        }
        let figures = report.merged();
        assert_eq!(figures[0].verdict().unwrap().distance, Some(0.5));
        assert_eq!(figures[1].to_json()["ottla_by_baseline"], 0.2);
    }

    #[test]
    fn saved_figures_give_the_same_tables_and_charts() {
        let (file, figures) = (tempfile::NamedTempFile::new().unwrap(), example().merged());
        write(file.path(), &to_json(&figures)).unwrap();
        let loaded = read(file.path()).unwrap();
        assert_eq!(tables::markdown(&loaded), tables::markdown(&figures));
        assert_eq!(chart::draw_all(&loaded), chart::draw_all(&figures));
        assert_eq!(chart::draw_all(&loaded).len(), 1);
    }

    #[test]
    fn best_run_keeps_its_mark_and_its_timeline_when_saved() {
        let mut report = Report::default();
        report.begin_cell("steady-10p");
        let runs = [("kafka", 900.0, 0.01), ("kafka", 700.0, 0.05), ("ottla", 3.0, 0.0), ("ottla", 5.0, 0.0)];
        for (column, number, compiler_share) in runs {
            let value = Value { number, compiler_share, timeline: vec![1.0, number] };
            report.note(column, "steady-10p ack max", "ms", Target::None, value);
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        write(file.path(), &to_json(&report.merged())).unwrap();
        let loaded = read(file.path()).unwrap();
        assert_eq!(loaded[0].values["ottla"].timeline, [1.0, 3.0]);
        let markdown = tables::markdown(&loaded);
        assert!(markdown.contains("| 3.00 | 700* |") && markdown.contains(figure::COLD_NOTE), "{markdown}");
        let [("steady-latency", svg)] = &chart::draw_all(&loaded)[..] else { panic!("expected one chart") };
        assert_eq!(svg.matches("<polyline").count(), 2);
    }

    #[test]
    fn saved_figures_without_cells_or_targets_fill_only_missing_values() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let json = r#"[{"figure": "a", "unit": "ms", "kafka": 8.0, "ottla": 4.0, "limit": null}]"#;
        write(file.path(), json).unwrap();
        let mut report = Report::new(Some(file.path())).unwrap();
        report.note("ottla", "a", "ms", Target::None, 2.0.into());
        assert_eq!(report.value(Kafka, "a"), Some(8.0));
        let row = report.merged()[0].to_json();
        assert_eq!(
            [&row["ottla"], &row["ottla_by_kafka"], &row["limit"]],
            [&2.0.into(), &0.25.into(), &Json::Null]
        );
    }
}
