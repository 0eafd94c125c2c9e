//! The list of charts, and the bar charts.

use super::figure::{COLD_MARK, COLD_NOTE, Figure, PACED_P99, columns_of};
use super::svg::{self, bar, text};
use super::timeline;

/// The left edge of the bars. The labels end before it.
const BARS_X: usize = 330;
const BAR_LENGTH_MAX: f64 = 380.0;
/// The distance from one bar to the next.
const BAR_STEP: usize = 15;
const ROW_GAP: usize = 12;

struct Chart {
    file: &'static str,
    title: &'static str,
    rows: Rows,
}

enum Rows {
    /// The figures that match, under their names. Bars of the same unit have the same scale.
    Matching(fn(&Figure) -> bool),
    /// Names of figures, each with its label. Each row has its own scale.
    Listed(&'static [(&'static str, &'static str)]),
}

const CHARTS: [Chart; 11] = [
    Chart {
        file: "headline-cpu",
        title: "Broker CPU time",
        rows: Rows::Listed(&[
            ("java-100p", "Java clients, 100 partitions"),
            ("java-24p-lz4", "Java clients, lz4, four groups"),
            ("rf3-java-48p", "Java clients, three replicas"),
            ("produce-1rec-1p-none", "Produce single records"),
            ("produce-16k-100p-none", "Produce 16 KiB batches, 100 partitions"),
            ("produce-960k-1p-none", "Produce 960 KiB batches"),
            ("produce-800k-10p-12gib", "Produce 12 GiB without a pause"),
            ("rf3-produce-16k-100p-none", "Produce 16 KiB batches, three replicas"),
            ("fetch-960k-1p-none", "Fetch 960 KiB batches"),
            ("fetch-16k-100p-none", "Fetch 16 KiB batches, 100 partitions"),
            ("1000/s cpu per record", "A record at 1,000 per second, with a consumer"),
        ]),
    },
    Chart {
        file: "headline-latency",
        title: "Latency (p99) at equal load",
        rows: Rows::Listed(&[
            ("1000/s to consumer p99", "Producer to consumer, 1,000 records/s"),
            ("rf3 1000/s to consumer p99", "The same with three replicas"),
            ("steady-10p ack p99", "125 MiB/s to 10 partitions"),
            ("steady-1000p ack p99", "125 MiB/s to 1,000 partitions"),
            ("rf3-steady ack p99", "40 MiB/s with three replicas"),
            ("steady-fsync ack p99", "20 MiB/s with fsync"),
        ]),
    },
    Chart {
        file: "footprint",
        title: "Startup and memory",
        rows: Rows::Listed(&[
            ("exec to first ack", "From start to the first acknowledgement"),
            ("kill -9 to 100 partitions acked", "Recovery of 2 GiB after kill -9"),
            ("10000 partitions: created and written", "Create 10,000 partitions with three replicas"),
            ("memory idle", "Memory when idle"),
            ("memory peak", "Peak memory under load"),
        ]),
    },
    Chart {
        file: "produce-cpu",
        title: "Produce on one node: CPU time",
        rows: Rows::Matching(|it| is_cpu(it, "produce-")),
    },
    Chart { file: "fetch-cpu", title: "Fetch: CPU time", rows: Rows::Matching(|it| is_cpu(it, "fetch-")) },
    Chart {
        file: "replication-cpu",
        title: "Produce with three replicas: CPU time of all nodes",
        rows: Rows::Matching(|it| is_cpu(it, "rf3-produce-")),
    },
    Chart {
        file: "produce-p99",
        title: "Time to the acknowledgement (p99) at a rate that Kafka holds",
        rows: Rows::Matching(|it| it.name.ends_with(PACED_P99)),
    },
    Chart {
        file: "sparse-cpu",
        title: "1,000 records per second with a waiting consumer: CPU time",
        rows: Rows::Matching(|it| it.name.contains("1000/s") && it.name.ends_with("cpu per record")),
    },
    Chart {
        file: "scale-cpu",
        title: "Partitions and connections at equal load: CPU time",
        rows: Rows::Matching(|it| is_cpu(it, "scale-")),
    },
    Chart {
        file: "features-cpu",
        title: "Features: CPU time",
        rows: Rows::Listed(&[
            ("security-tls-16k produce cpu", "Produce over TLS"),
            ("security-tls-16k fetch cpu", "Fetch over TLS"),
            ("transactions-10rec cpu", "A transaction of ten records"),
            ("transactions-16k cpu", "Transactions of 16 KiB batches"),
            ("groups-share cpu", "Consume with a share group"),
            ("sync-64-producers", "Produce with fsync, 64 producers"),
            ("compaction cpu", "Compaction"),
        ]),
    },
    Chart {
        file: "client-cpu",
        title: "Clients: CPU time",
        rows: Rows::Matching(|it| is_cpu(it, "client-")),
    },
];

fn is_cpu(figure: &Figure, cell_prefix: &str) -> bool {
    figure.cell.starts_with(cell_prefix) && figure.short_name() == "cpu"
}

/// Returns the file name, without an extension, and the content of each chart that has values.
pub fn draw_all(figures: &[Figure]) -> Vec<(&'static str, String)> {
    let bars = CHARTS.iter().filter_map(|chart| Some((chart.file, chart.draw(figures)?)));
    bars.chain(timeline::draw(figures).map(|svg| ("steady-latency", svg))).collect()
}

impl Chart {
    /// Returns the label and the figure of each row that has values.
    fn select<'a>(&self, figures: &'a [Figure]) -> (Vec<&'a str>, Vec<&'a Figure>) {
        let measured = figures.iter().filter(|figure| !figure.values.is_empty());
        match self.rows {
            Rows::Matching(matches) => {
                measured.filter(|it| matches(it)).map(|it| (it.cell.as_str(), it)).unzip()
            }
            Rows::Listed(rows) => {
                let find = |name: &str| measured.clone().find(|figure| figure.name == name);
                rows.iter().filter_map(|(name, label)| Some((*label, find(name)?))).unzip()
            }
        }
    }

    fn draw(&self, figures: &[Figure]) -> Option<String> {
        let (labels, figures) = self.select(figures);
        let columns = Some(columns_of(&figures)).filter(|columns| !columns.is_empty())?;
        let is_shared_scale = matches!(self.rows, Rows::Matching(_));
        let hint =
            if is_shared_scale { "Lower is better." } else { "Lower is better. Each row has its own scale." };
        let mut parts = vec![text(0, 42, "", hint), svg::legend(BARS_X, &columns)];
        let mut y = 62;
        for (label, figure) in labels.into_iter().zip(&figures) {
            let scaled_alike = |other: &&&Figure| {
                other.unit == figure.unit && (is_shared_scale || other.name == figure.name)
            };
            let values = figures.iter().filter(scaled_alike).flat_map(|other| other.values.values());
            let longest = values.map(|value| value.number).fold(f64::MIN_POSITIVE, f64::max);
            parts.push(text(
                BARS_X - 10,
                y + figure.values.len() * BAR_STEP / 2 + 3,
                r#"text-anchor="end""#,
                label,
            ));
            for (key, value) in columns.iter().filter_map(|(key, _)| Some((key, figure.value(key)?))) {
                let length = (value / longest * BAR_LENGTH_MAX).max(1.0);
                let shown = format!("{} {}", figure.shown(key), figure.unit.replace("us", "µs"));
                let end = BARS_X + length as usize + 6;
                parts.extend([bar(BARS_X, y, length, key), text(end, y + 10, r#"font-size="12""#, &shown)]);
                y += BAR_STEP;
            }
            y += ROW_GAP;
        }
        if figures.iter().any(|figure| figure.has_cold_value()) {
            parts.push(text(0, y + 10, r#"font-size="12""#, &format!("{COLD_MARK} {COLD_NOTE}")));
            y += BAR_STEP;
        }
        Some(svg::document(self.title, y, &parts))
    }
}
