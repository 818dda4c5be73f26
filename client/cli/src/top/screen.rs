//! The screen of `top` and its keys: an overview that fits 80 x 24, and each table by itself.
//!
//! It draws with ASCII, bold and reverse, and one colour where colours are wanted: any terminal behind
//! ssh has those. It knows nothing of brokers.

use ratatui::Frame;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::Stylize;
use ratatui::text::{Line, Span, Text};

use super::graphs::Graphs;
use super::panels::Panel;
use super::view::View;
use crate::output::time_of_day;
use crate::printable;

#[derive(Clone, Copy)]
enum Page {
    Overview,
    Table(Panel),
    Graphs,
    Help,
}

/// Each with its key, its name and its line in the help.
const PAGES: [(char, &str, Page, &str); 13] = [
    (
        '1',
        "all",
        Page::Overview,
        "nodes, produce latency by stage, groups, slow partitions",
    ),
    (
        '2',
        "nodes",
        Page::Table(Panel::Nodes),
        "records and bytes per second, CPU, memory, free disk",
    ),
    (
        '3',
        "cores",
        Page::Table(Panel::Cores),
        "the same rates and the produce p99 of each core",
    ),
    (
        '4',
        "groups",
        Page::Table(Panel::Groups),
        "consumer lag in records and in time",
    ),
    (
        '5',
        "slow",
        Page::Table(Panel::Slowest),
        "the partitions with the slowest writes",
    ),
    (
        '6',
        "clients",
        Page::Table(Panel::Clients),
        "connections by client library",
    ),
    (
        '7',
        "topics",
        Page::Table(Panel::Topics),
        "rates by topic, and the size of all its replicas",
    ),
    (
        '8',
        "replicas",
        Page::Table(Panel::Replicas),
        "partitions without a leader or with replicas out of sync",
    ),
    (
        '9',
        "ids",
        Page::Table(Panel::Peers),
        "clients by id and address, with their waiting requests",
    ),
    (
        '0',
        "graphs",
        Page::Graphs,
        "throughput and p99, one column per refresh",
    ),
    (
        'm',
        "memory",
        Page::Table(Panel::Holders),
        "the principals and addresses that hold the most",
    ),
    (
        't',
        "tail",
        Page::Table(Panel::Requests),
        "the slowest produce requests, and what ran ahead of them",
    ),
    ('?', "help", Page::Help, "this page"),
];
const OTHER_KEYS: &str = "
Tab, arrows  next or previous page       j, k  scroll
p, space     pause                       q     quit

A produce waits in queue until it is appended, for the leader's disk, for
replication to other nodes, and for its reply to reach the kernel.";
/// The names of so many pages fit the last line.
const PAGES_NAMED: usize = 6;
const PROBLEM_LINES_MAX: usize = 2;
/// A table's title and its headings.
const HEAD_LINES: u16 = 2;

#[derive(Debug, Default)]
pub(super) struct Screen {
    view: View,
    graphs: Graphs,
    page: usize,
    /// Rows that are scrolled away.
    scrolled: usize,
    is_paused: bool,
    pub has_color: bool,
    pub is_closed: bool,
}

impl Screen {
    pub fn update(&mut self, view: View) {
        if !self.is_paused {
            self.graphs.push(&view);
            self.view = view;
        }
    }

    pub fn press(&mut self, key: KeyEvent) {
        let page = self.page;
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => self.is_closed = true,
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => {
                self.is_closed = true
            }
            KeyCode::Char('p' | ' ') => self.is_paused = !self.is_paused,
            KeyCode::Char('h') | KeyCode::F(1) => self.page = PAGES.len() - 1,
            KeyCode::Tab | KeyCode::Right => self.page = (page + 1) % PAGES.len(),
            KeyCode::BackTab | KeyCode::Left => self.page = (page + PAGES.len() - 1) % PAGES.len(),
            KeyCode::Char('j') | KeyCode::Down => self.scrolled += 1,
            KeyCode::Char('k') | KeyCode::Up => self.scrolled = self.scrolled.saturating_sub(1),
            KeyCode::Char(key) => {
                self.page = PAGES.iter().position(|it| it.0 == key).unwrap_or(page)
            }
            _ => {}
        }
        if self.page != page {
            self.scrolled = 0;
        }
    }

    pub fn draw(&mut self, frame: &mut Frame<'_>) {
        let short = self.view.under_replicated.len();
        let short = (short > 0).then(|| format!("under-replicated partitions: {short}; press 8"));
        let faults = Vec::from_iter(self.view.conditions.iter().filter(|it| it.is_fault()));
        let worst = faults.first().map(|worst| {
            let (severity, text) = (worst.severity.name(), worst.text());
            format!(
                "{severity} (1 of {} in `cluster status`): {text}",
                faults.len()
            )
        });
        let others = self.view.problems.iter().chain(&short);
        let problems = (worst.iter().chain(others.take(PROBLEM_LINES_MAX))).map(|problem| {
            let line = Line::from(printable::line(problem)).bold();
            if self.has_color { line.red() } else { line }
        });
        let problems: Text<'_> = problems.collect();
        let rows = [
            Length(1),
            Length(problems.height() as u16),
            Fill(1),
            Length(1),
        ];
        let [heading, below, body, keys] = Layout::vertical(rows).areas(frame.area());
        let paused = if self.is_paused { "  PAUSED" } else { "" };
        let (cluster, time) = (
            printable::line(&self.view.cluster_id),
            time_of_day(self.view.timestamp),
        );
        frame.render_widget(
            Line::from(format!("highwater top  {cluster}  {time}{paused}")),
            heading,
        );
        frame.render_widget(problems, below);
        frame.render_widget(self.keys(), keys);
        match PAGES[self.page].2 {
            Page::Table(panel) => {
                self.scrolled = self.draw_panel(frame, panel, body, self.scrolled)
            }
            Page::Overview => self.draw_overview(frame, body),
            Page::Graphs => self.graphs.draw(frame, body),
            Page::Help => {
                let pages = PAGES.map(|(key, name, _, help)| format!("{key} {name:<10} {help}\n"));
                frame.render_widget(Text::from(pages.concat() + OTHER_KEYS), body);
            }
        }
    }

    fn keys(&self) -> Line<'static> {
        let named = PAGES[..PAGES.len() - 1]
            .iter()
            .enumerate()
            .skip(self.page.min(PAGES.len() - 2) / PAGES_NAMED * PAGES_NAMED)
            .take(PAGES_NAMED);
        let pages = named.flat_map(|(at, (key, name, ..))| {
            let key = Span::from(format!("{key} {name}"));
            [
                if at == self.page { key.reversed() } else { key },
                " ".into(),
            ]
        });
        pages.chain([" Tab more  ? help  q quit".into()]).collect()
    }

    fn draw_overview(&self, frame: &mut Frame<'_>, area: Rect) {
        let nodes = HEAD_LINES + self.view.nodes.len().min(usize::from(area.height / 4)) as u16;
        let produce = HEAD_LINES + self.view.produce.len() as u16;
        let rows = [Length(nodes), Length(produce), Fill(1), Fill(1)];
        let [nodes, produce, groups, last] = Layout::vertical(rows).areas(area);
        let [slowest, clients] = Layout::horizontal([Fill(1); 2]).spacing(1).areas(last);
        for (panel, area) in [
            (Panel::Nodes, nodes),
            (Panel::Produce, produce),
            (Panel::Groups, groups),
            (Panel::Slowest, slowest),
            (Panel::Clients, clients),
        ] {
            self.draw_panel(frame, panel, area, 0);
        }
    }

    /// Returns how many rows are scrolled away, which is no more than have no room.
    fn draw_panel(
        &self,
        frame: &mut Frame<'_>,
        panel: Panel,
        area: Rect,
        scrolled: usize,
    ) -> usize {
        let mut lines = panel.lines(&self.view).into_iter();
        let headings = lines.next().unwrap_or_default();
        let hidden = lines
            .len()
            .saturating_sub(usize::from(area.height.saturating_sub(HEAD_LINES)));
        let scrolled = scrolled.min(hidden);
        let title = match hidden {
            0 => panel.title().to_string(),
            _ => format!("{} (+{hidden})", panel.title()),
        };
        let title = format!("{title:<width$}", width = usize::from(area.width));
        let head = [Line::from(title).reversed(), Line::from(headings).bold()];
        let text: Text<'_> = head
            .into_iter()
            .chain(lines.skip(scrolled).map(Line::from))
            .collect();
        frame.render_widget(text, area);
        scrolled
    }
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::super::endpoint::{SlowRequest, Turn};
    use super::super::view::ClientView;
    use super::*;

    fn drawn(screen: &mut Screen, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("memory");
        terminal.draw(|frame| screen.draw(frame)).expect("memory");
        let cells = terminal.backend().buffer().content().iter();
        cells.map(|cell| cell.symbol()).collect()
    }

    #[test]
    fn a_slow_request_is_shown_with_its_cause_as_text() {
        let turn = Turn {
            core: 3,
            took_ns: 45_000_000,
            work: "compaction\x1b[2J".to_string(),
        };
        let request = SlowRequest {
            topic: "orders".to_string(),
            longest_turn: Some(turn),
            ..SlowRequest::default()
        };
        let mut screen = Screen::default();
        screen.update(View {
            slow_requests: vec![request],
            ..View::default()
        });
        screen.press(KeyCode::Char('t').into());
        let text = drawn(&mut screen, 80, 24);
        for part in ["orders-0", "turn 45.0 ms (compaction", "q quit"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let lines = Panel::Requests.lines(&screen.view);
        assert!(!lines.concat().contains('\x1b'));
    }

    #[test]
    fn a_table_scrolls_to_its_last_row_and_any_size_can_be_drawn() {
        let client = |number| ClientView {
            software: format!("client-{number}"),
            version: "v".to_string(),
            connections: 1,
        };
        let mut screen = Screen::default();
        screen.update(View {
            clients: (0..30).map(client).collect(),
            ..View::default()
        });
        assert!(drawn(&mut screen, 80, 24).contains("q quit"));
        for (width, height) in [(0, 0), (1, 1), (20, 5), (300, 100)] {
            for (key, ..) in PAGES {
                screen.press(KeyCode::Char(key).into());
                drawn(&mut screen, width, height);
            }
        }
        assert!(drawn(&mut screen, 80, 24).contains("0 graphs     throughput"));
        screen.press(KeyCode::Char('6').into());
        (0..100).for_each(|_| screen.press(KeyCode::Down.into()));
        let text = drawn(&mut screen, 80, 24);
        assert!(
            text.contains("client-10 ") && text.contains("client-29 "),
            "{text}"
        );
        screen.press(KeyCode::Up.into());
        assert!(!drawn(&mut screen, 80, 24).contains("client-29 "));
    }
}
