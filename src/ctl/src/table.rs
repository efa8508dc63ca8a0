//! Human-readable tables.

use comfy_table::{ColumnConstraint, ContentArrangement, Row, Table, presets};

use crate::terminal;

/// Columns wider than this may be wrapped.
const WRAP_THRESHOLD: usize = 40;
/// Minimum width of a wrapped column. With less space, lines are truncated instead.
const MIN_WRAPPED_WIDTH: usize = 20;

/// Renders a borderless, kubectl-style table. Wraps long cells to fit the terminal.
pub fn table(header: impl Into<Row>, rows: impl IntoIterator<Item = impl Into<Row>>) -> String {
    render(header, rows, terminal::width())
}

fn render(
    header: impl Into<Row>,
    rows: impl IntoIterator<Item = impl Into<Row>>,
    width: Option<usize>,
) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(header);
    table.add_rows(rows);
    let text = table.trim_fmt();
    let Some(width) = width.filter(|width| widest(&text) > *width) else {
        return text;
    };
    let widths = table.column_max_content_widths();
    let is_long = |width: &u16| usize::from(*width) > WRAP_THRESHOLD;
    // Each column has a space on both sides.
    let short = widths.iter().filter(|width| !is_long(width));
    let short: usize = short.map(|width| usize::from(*width) + 2).sum();
    let long = widths.iter().filter(|width| is_long(width)).count();
    if long == 0 || short + long * MIN_WRAPPED_WIDTH > width {
        let lines: Vec<String> = text.lines().map(|line| truncate(line, width)).collect();
        return lines.join("\n");
    }
    for (index, _) in widths
        .iter()
        .enumerate()
        .filter(|(_, width)| !is_long(width))
    {
        if let Some(column) = table.column_mut(index) {
            column.set_constraint(ColumnConstraint::ContentWidth);
        }
    }
    table.set_content_arrangement(ContentArrangement::Dynamic);
    table.set_width(u16::try_from(width).unwrap_or(u16::MAX));
    table.trim_fmt()
}

fn widest(text: &str) -> usize {
    let widths = text.lines().map(|line| line.chars().count());
    widths.max().unwrap_or(0)
}

fn truncate(line: &str, width: usize) -> String {
    if line.chars().count() <= width {
        return line.to_owned();
    }
    let mut truncate: String = line.chars().take(width.saturating_sub(1)).collect();
    truncate.push('…');
    truncate
}

/// Collapses all whitespace, including newlines, to single spaces.
pub fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: [&str; 3] = ["CLUSTER", "STATE", "MESSAGE"];
    const ROWS: [[&str; 3]; 2] = [
        [
            "north",
            "failed",
            "web-1: no such type, and nobody knows when there will be one",
        ],
        ["south", "ok", ""],
    ];

    #[test]
    fn width_is_unlimited_without_a_terminal() {
        let text = render(HEADER, ROWS, None);
        assert_eq!(text.lines().count(), 3, "{text}");
        assert_eq!(text, render(HEADER, ROWS, Some(120)));
    }

    #[test]
    fn long_cells_wrap_on_a_narrow_terminal() {
        let text = render(HEADER, ROWS, Some(50));
        assert!(widest(&text) <= 50, "{text}");
        let expected = " CLUSTER  STATE   MESSAGE
 north    failed  web-1: no such type, and nobody
                  knows when there will be one
 south    ok";
        assert_eq!(text, expected);
    }

    #[test]
    fn wrapping_a_middle_column_keeps_the_others_intact() {
        let value = "pods, events, nodes, leases, endpoints and endpointslices";
        let rows = [["a", value, "default"], ["b", "", "unset"]];
        let text = render(["KEY", "VALUE", "FROM"], rows, Some(50));
        let expected = " KEY  VALUE                             FROM
 a    pods, events, nodes, leases,      default
      endpoints and endpointslices
 b                                      unset";
        let words = |text: &str| -> Vec<Vec<String>> {
            let lines = text.lines();
            lines
                .map(|line| line.split_whitespace().map(str::to_owned).collect())
                .collect()
        };
        assert_eq!(words(&text), words(expected), "{text}");
        assert!(widest(&text) <= 50, "{text}");
    }

    #[test]
    fn lines_are_truncated_if_wrapping_does_not_fit() {
        let text = render(HEADER, ROWS, Some(24));
        let expected = " CLUSTER  STATE   MESSAGE\n north    failed  web-1…\n south    ok";
        assert_eq!(text, expected.replace("MESSAGE", "MESSA…"));
    }
}
