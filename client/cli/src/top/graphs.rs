//! The recent history of throughput and latency, one column for each refresh.

use std::collections::VecDeque;

use ratatui::Frame;
use ratatui::layout::Constraint::Fill;
use ratatui::layout::{Layout, Rect};
use ratatui::style::Stylize;
use ratatui::symbols::bar::Set;
use ratatui::widgets::{Block, RenderDirection, Sparkline};

use super::panels::time;
use super::view::{CoreView, View};
use crate::output::size;

const POINTS_MAX: usize = 400;
const ASCII: Set = Set {
    full: "#",
    seven_eighths: "#",
    three_quarters: "#",
    five_eighths: ":",
    half: ":",
    three_eighths: ":",
    one_quarter: ".",
    one_eighth: ".",
    empty: " ",
};

/// The newest first.
#[derive(Debug, Default)]
pub(super) struct Graphs(VecDeque<[u64; 3]>);

impl Graphs {
    pub fn push(&mut self, view: &View) {
        let sum =
            |of: fn(&CoreView) -> u64| view.nodes.iter().flat_map(|it| &it.cores).map(of).sum();
        let p99_ns = view.produce.first().and_then(|it| it.p99_ns).unwrap_or(0);
        self.0.push_front([
            sum(|it| it.bytes_in_per_second),
            sum(|it| it.bytes_out_per_second),
            p99_ns,
        ]);
        self.0.truncate(POINTS_MAX);
    }

    pub fn draw(&self, frame: &mut Frame<'_>, area: Rect) {
        let areas: [Rect; 3] = Layout::vertical([Fill(1); 3]).areas(area);
        let formats: [fn(u64) -> String; 3] = [size, size, |ns| time(Some(ns))];
        for (at, name) in ["In per second", "Out per second", "Produce p99"]
            .into_iter()
            .enumerate()
        {
            let points = Vec::from_iter(self.0.iter().take(area.width.into()).map(|it| it[at]));
            let [now, peak] = [points.first(), points.iter().max()]
                .map(|it| formats[at](it.copied().unwrap_or(0)));
            let title = format!(
                "{:<1$}",
                format!("{name}: {now}, peak {peak}"),
                area.width.into()
            );
            let graph = Sparkline::default()
                .data(points)
                .bar_set(ASCII)
                .direction(RenderDirection::RightToLeft);
            frame.render_widget(graph.block(Block::new().title(title.reversed())), areas[at]);
        }
    }
}
