use ottla_commands::table::Table;
use serde_json::json;

fn lines(table: &Table) -> String {
    table.lines(None).iter().map(|line| format!("{line}\n")).collect()
}

#[test]
fn table_output_is_aligned_and_has_totals() {
    let mut table = Table::new(&["topic", "log_end_offset", "replicas", "rack"]);
    table.row([json!("orders"), json!(5), json!([1, 2]), json!(null)]);
    table.total(&["log_end_offset"]);
    assert_eq!(
        lines(&table),
        "TOPIC   LOG END OFFSET  REPLICAS  RACK\norders               5  1,2       -\n"
    );
    table.row([json!("größe"), json!(null), json!([]), json!("a")]);
    table.total(&["log_end_offset"]);
    let expected = [
        "TOPIC   LOG END OFFSET  REPLICAS  RACK",
        "orders               5  1,2       -",
        "größe                -  -         a",
        "total                5",
        "",
    ];
    assert_eq!(lines(&table), expected.join("\n"));
}

#[test]
fn cell_cannot_add_a_row() {
    let mut table = Table::new(&["group"]);
    table.row([json!("a\nb")]);
    assert_eq!(lines(&table), "GROUP\na\\nb\n");
}

#[test]
fn very_wide_cell_stays_on_its_line() {
    for width in [60_000, 70_000] {
        let mut table = Table::new(&["value", "count"]);
        table.row([json!("x".repeat(width)), json!(12345)]);
        assert_eq!(lines(&table).lines().skip(1).collect::<Vec<_>>(), ["x".repeat(width) + "  12345"]);
    }
}

#[test]
fn terminal_output_has_units_and_fits_by_wrapping_or_turning() {
    let on_terminal = |table: &Table, width| {
        let plain = regex::Regex::new("\x1b[^m]*m").unwrap();
        plain.replace_all(&table.lines(Some(width)).join("|"), "").into_owned()
    };
    let mut table = Table::new(&["name", "total_bytes"]);
    table.row([json!("log.cleaner.delete.retention"), json!(2048)]);
    assert_eq!(
        on_terminal(&table, 41),
        "NAME                          TOTAL BYTES|log.cleaner.delete.retention        2 KiB"
    );
    assert_eq!(on_terminal(&table, 35), "NAME         log.cleaner.delete.retention|TOTAL BYTES  2 KiB");
    table.row([json!("a\n"), json!(1)]);
    let wrapped = "NAME              TOTAL|                  BYTES|log.cleaner.      2 KiB|delete.retention|a\\n                 1 B";
    assert_eq!(on_terminal(&table, 24), wrapped);
    assert!(on_terminal(&table, 10).ends_with("2 KiB||NAME         a\\n|TOTAL BYTES  1 B"));
}

#[test]
fn json_output_has_one_field_per_column_and_no_totals() {
    let mut table = Table::new(&["topic", "offset"]);
    assert_eq!(table.to_json(), json!([]));
    table.row([json!("orders"), json!(5)]);
    table.total(&["offset"]);
    assert_eq!(table.to_json(), json!([{"topic": "orders", "offset": 5}]));
}
