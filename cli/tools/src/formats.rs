//! What the tools' output formats have in common: tables, sizes, quoted bytes, and the errors for formats
//! that a command lacks.

pub use keel_host::text::quoted;

/// etcd's error for an unknown format.
pub const NO_FORM: &str = "unsupported output format";
/// etcd's error for a response without protobuf output.
pub const NO_PROTOBUF: &str = "protobuf not supported as output format";
/// etcd's error for a response without `fields` output.
pub const NO_FIELDS: &str = "fields not supported as output format";
/// etcd's error for a response without table output.
pub const NO_TABLE: &str = "table not supported as output format";

/// A table as etcd draws it: headings centred, numbers and booleans to the right.
pub fn table(heads: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.chain([heads[column].chars().count()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..heads.len()).map(width).collect();
    let rule = |left: char, middle: &str, right: char| {
        let bars: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", bars.join(middle))
    };
    let centre = |text: &str, width: usize| {
        let room = width - text.chars().count();
        format!(" {}{text}{} ", " ".repeat(room / 2), " ".repeat(room - room / 2))
    };
    let cell = |text: &str, width: usize| {
        let room = " ".repeat(width - text.chars().count());
        if is_number(text) { format!(" {room}{text} ") } else { format!(" {text}{room} ") }
    };
    let mut out = rule('┌', "┬", '┐');
    let line = |cells: Vec<String>| format!("│{}│\n", cells.join("│"));
    out += &line(heads.iter().zip(&widths).map(|(head, width)| centre(head, *width)).collect());
    if !rows.is_empty() {
        out += &rule('├', "┼", '┤');
    }
    for row in rows {
        out += &line(row.iter().zip(&widths).map(|(text, width)| cell(text, *width)).collect());
    }
    out + &rule('└', "┴", '┘')
}

/// Whether etcd's tables align a cell to the right.
fn is_number(text: &str) -> bool {
    let digits = text.trim_end_matches('%');
    matches!(text, "true" | "false")
        || digits.parse::<f64>().is_ok()
        || text.ends_with(" B")
        || text.ends_with("kB")
        || text.ends_with("MB")
        || text.ends_with("GB")
        || text.matches('.').count() == 2 && text.split('.').all(|p| p.parse::<u32>().is_ok())
}

/// A readable size, in powers of ten.
pub fn human(bytes: i64) -> String {
    let mut value = bytes as f64;
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let mut unit = "B";
    for next in ["kB", "MB", "GB", "TB", "PB"] {
        if value < 1000.0 {
            break;
        }
        value /= 1000.0;
        unit = next;
    }
    let rounded = (value * 10.0 + 0.5).floor() / 10.0;
    if rounded < 10.0 && unit != "B" {
        format!("{rounded:.1} {unit}")
    } else {
        format!("{rounded:.0} {unit}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_written_as_etcd_writes_them() {
        let shown = [22, 20_480, 16_384, 2_147_483_648, 5].map(human);
        assert_eq!(shown, ["22 B", "20 kB", "16 kB", "2.1 GB", "5 B"]);
    }

    #[test]
    fn a_table_is_drawn_as_etcd_draws_it() {
        let row = vec!["127.0.0.1:1".to_owned(), "true".to_owned()];
        let expected = "┌─────────────┬────────┐\n│  ENDPOINT   │ HEALTH │\n├─────────────┼────────┤\n\
                        │ 127.0.0.1:1 │   true │\n└─────────────┴────────┘\n";
        assert_eq!(table(&["ENDPOINT", "HEALTH"], &[row]), expected);
    }
}
