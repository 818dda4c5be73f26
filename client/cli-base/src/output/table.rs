//! The one table of all commands. `comfy-table` aligns the cells by their width in a terminal.

use clap::builder::styling::Style;
use comfy_table::{CellAlignment, ContentLineStyle, Row, TableStyle};

use super::{HEADING, styled};
use crate::printable;

/// Separates the aligned cells until they get their colours, which `comfy-table` would count as text.
/// An escaped cell cannot contain it.
const BORDER: char = '\t';
const LAYOUT: TableStyle =
    TableStyle::new().content_lines(ContentLineStyle::none().junction(BORDER));

/// The alignment of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lean {
    Left,
    Right,
}

/// Rows under aligned headings.
#[derive(Debug)]
pub struct Table {
    headings: Vec<String>,
    /// The headings as its first row, and then the rows.
    layout: comfy_table::Table,
    /// For each row of `layout`, the columns that have a colour.
    highlights: Vec<Vec<(usize, Style)>>,
}

impl Table {
    pub fn new(columns: &[(&str, Lean)]) -> Table {
        let mut table = Table {
            headings: columns.iter().map(|(name, _)| name.to_string()).collect(),
            layout: comfy_table::Table::new(),
            highlights: Vec::new(),
        };
        table.row(table.headings.clone());

        table.layout.load_style(LAYOUT);
        for (column, (_, lean)) in table.layout.column_iter_mut().zip(columns) {
            column.set_padding((0, 0));
            if *lean == Lean::Right {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table
    }

    /// Appends a row of as many cells as there are columns. The cells are escaped.
    pub fn row(&mut self, cells: Vec<String>) {
        assert_eq!(cells.len(), self.headings.len(), "a cell for every column");
        let mut row = Row::from(cells.iter().map(|cell| printable::line(cell)));
        // A cell wider than 65,535 columns is shortened. If it wrapped, its rest could pose as a row.
        row.max_height(1);
        self.layout.add_row(row);
        self.highlights.push(Vec::new());
    }

    /// Colours the cell under `heading` in the last row.
    pub fn highlight(&mut self, heading: &str, style: Style) {
        let column = self.headings.iter().position(|name| name == heading);
        let row = self.highlights.last_mut().expect("the headings are a row");
        row.push((column.expect("the table has this heading"), style));
    }

    /// The table as lines. Columns are two spaces apart, and no line ends with padding.
    pub fn render(&self) -> String {
        let mut text = String::new();
        for (aligned, highlights) in self.layout.lines().zip(&self.highlights) {
            let mut cells: Vec<String> = aligned.split(BORDER).map(String::from).collect();
            for (column, style) in highlights {
                let padded = &mut cells[*column];
                *padded = padded.replacen(padded.trim(), &styled(*style, padded.trim()), 1);
            }

            let line = cells.join("  ");
            if text.is_empty() {
                text = styled(HEADING, line.trim_end());
            } else {
                text.push_str(line.trim_end());
            }
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;
    use crate::output::{BAD, GOOD, plain};

    #[test]
    fn columns_are_aligned_and_lines_end_with_their_last_cell() {
        let mut table = Table::new(&[("NAME", Lean::Left), ("N", Lean::Right), ("X", Lean::Left)]);
        table.row(["grün", "7", "a"].map(String::from).to_vec());
        table.highlight("NAME", GOOD);
        table.row(vec![
            "longer".to_string(),
            "1234".to_string(),
            String::new(),
        ]);
        let expected = "NAME       N  X\ngrün       7  a\nlonger  1234\n";
        assert_eq!(plain(&table.render()), expected);
    }

    #[test]
    fn a_cell_cannot_add_a_row_or_a_colour() {
        let mut table = Table::new(&[("NAME", Lean::Left), ("N", Lean::Right)]);
        table.row(vec!["a\nb\x1b[31m".to_string(), "7".to_string()]);
        assert_eq!(
            plain(&table.render()),
            "NAME          N\na\\nb\\x1b[31m  7\n"
        );
    }

    #[test]
    fn a_colour_covers_its_cell_without_the_padding() {
        let mut table = Table::new(&[
            ("LEFT", Lean::Left),
            ("RIGHT", Lean::Right),
            ("END", Lean::Left),
        ]);
        table.row(["a", "a", "a"].map(String::from).to_vec());
        table.highlight("RIGHT", BAD);
        table.highlight("END", GOOD);
        let heading = styled(HEADING, "LEFT  RIGHT  END");
        let [bad, good] = [BAD, GOOD].map(|style| styled(style, "a"));
        assert_eq!(
            table.render(),
            format!("{heading}\na         {bad}  {good}\n")
        );
    }

    #[test]
    fn widths_count_the_columns_of_a_terminal() {
        // Each text with the columns that it takes once it is escaped.
        let pieces = [
            ("a", 1),
            (" ", 1),
            ("ü", 1),
            ("u\u{308}", 1),
            ("水", 2),
            ("🌊", 2),
            ("\t", 2),
        ];
        let mut prng = Prng::new(1);
        for _ in 0..200 {
            let chosen: Vec<_> = (0..prng.below(8))
                .map(|_| pieces[prng.below(7) as usize])
                .collect();
            let name: String = chosen.iter().map(|(text, _)| *text).collect();
            let width: usize = chosen.iter().map(|(_, width)| width).sum();

            let mut table = Table::new(&[("SIXTEEN CHARS...", Lean::Left), ("N", Lean::Left)]);
            table.row(vec![name.clone(), "7".to_string()]);
            let (escaped, padding) = (printable::line(&name), " ".repeat(16 - width));
            let expected = format!("SIXTEEN CHARS...  N\n{escaped}{padding}  7\n");
            assert_eq!(plain(&table.render()), expected);
        }
    }

    #[test]
    fn an_enormous_cell_stays_in_its_row() {
        let mut table = Table::new(&[("NAME", Lean::Left), ("N", Lean::Right)]);
        table.row(vec!["\x01".repeat(20_000), "7".to_string()]);
        table.row(vec!["next".to_string(), "8".to_string()]);
        let text = plain(&table.render());
        let numbers: Vec<_> = text.lines().map(|line| line.chars().last()).collect();
        assert_eq!(numbers, ['N', '7', '8'].map(Some));
    }
}
