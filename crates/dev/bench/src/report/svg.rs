//! The parts of an SVG chart. It has no background, and its colours have enough contrast on both white and black.

pub const WIDTH: usize = 820;
pub const TEXT_COLOUR: &str = "#737d89";

/// Returns a chart with its title above `parts`.
pub fn document(title: &str, height: usize, parts: &[String]) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" \
         viewBox=\"0 0 {WIDTH} {height}\" font-family=\"Helvetica, Arial, sans-serif\" font-size=\"13\" \
         fill=\"{TEXT_COLOUR}\" role=\"img\">\n<title>{title}</title>\n{}{}</svg>\n",
        text(0, 18, r#"font-size="16" font-weight="bold""#, title),
        parts.concat()
    )
}

/// Returns the colour and the name of each subject, in the line below the title.
pub fn legend(x: usize, columns: &[(&str, &str)]) -> String {
    let entry =
        |(x, (key, name)): (usize, &(&str, &str))| bar(x, 32, 12.0, key) + &text(x + 18, 42, "", name);
    (x..).step_by(100).zip(columns).map(entry).collect()
}

pub fn colour(column: &str) -> &'static str {
    match column {
        "ottla" => "#2f81f7",
        "kafka" | "java" => "#d9822b",
        "baseline" => "#a371f7",
        "limit" => "#8b949e",
        _ => "#1fa37c",
    }
}

pub fn bar(x: usize, y: usize, length: f64, column: &str) -> String {
    format!("<rect x=\"{x}\" y=\"{y}\" width=\"{length:.1}\" height=\"12\" fill=\"{}\"/>\n", colour(column))
}

pub fn text(x: usize, y: usize, attributes: &str, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    format!("<text x=\"{x}\" y=\"{y}\" {attributes}>{content}</text>\n")
}
