//! The tables of `top`, as lines. Each fits 80 columns; those of slow partitions and clients fit
//! side by side.

use super::endpoint::SlowRequest;
use super::view::{CoreView, View};
use crate::group::Summary;
use crate::output::{Lean, Table, grouped, listed, or_dash, plain, size, time_of_day};
use crate::printable;

/// Longer names lose their middle, so that the figures behind them stay on the screen.
const NAME_CHARS_MAX: usize = 22;
/// Slow requests in the table; `--json` has all.
const REQUESTS_MAX: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Panel {
    Nodes,
    Cores,
    Produce,
    Groups,
    Slowest,
    Clients,
    Topics,
    Replicas,
    Peers,
    Holders,
    Requests,
}

impl Panel {
    pub const ALL: [Panel; 11] = [
        Panel::Nodes,
        Panel::Cores,
        Panel::Produce,
        Panel::Groups,
        Panel::Slowest,
        Panel::Clients,
        Panel::Topics,
        Panel::Replicas,
        Panel::Peers,
        Panel::Holders,
        Panel::Requests,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Panel::Nodes => "Nodes",
            Panel::Cores => "Cores",
            Panel::Produce => "Produce, last 10 s",
            Panel::Groups => "Groups",
            Panel::Slowest => "Slowest partitions, last 10 s",
            Panel::Clients => "Clients",
            Panel::Topics => "Topics",
            Panel::Replicas => "Under-replicated partitions",
            Panel::Peers => "Clients by id and address",
            Panel::Holders => "Largest holders",
            Panel::Requests => "Slowest produce requests, last 5 min",
        }
    }

    /// The headings, then the rows.
    pub fn lines(self, view: &View) -> Vec<String> {
        let table = match self {
            Panel::Nodes => nodes(view),
            Panel::Cores => cores(view),
            Panel::Produce => produce(view),
            Panel::Groups => Summary::table(&view.groups),
            Panel::Slowest => slowest(view),
            Panel::Clients => clients(view),
            Panel::Topics => topics(view),
            Panel::Replicas => replicas(view),
            Panel::Peers => peers(view),
            Panel::Holders => holders(view),
            Panel::Requests => return requests(view),
        };
        plain(&table.render()).lines().map(String::from).collect()
    }
}

pub(super) fn time(ns: Option<u64>) -> String {
    or_dash(ns.map(|ns| match ns {
        0..999_500 => format!("{} us", (ns + 500) / 1000),
        999_500..999_950_000 => format!("{:.1} ms", ns as f64 / 1e6),
        _ => format!("{:.1} s", ns as f64 / 1e9),
    }))
}

fn shortened(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    if letters.len() <= NAME_CHARS_MAX {
        return name.to_string();
    }
    let kept = NAME_CHARS_MAX / 2 - 1;
    let (begin, end) = (&letters[..kept], &letters[letters.len() - kept..]);
    begin.iter().chain(&['.', '.']).chain(end).collect()
}

/// Headings of which the first `names` lean left.
fn table(headings: &[&'static str], names: usize) -> Table {
    let lean = |(at, heading): (usize, &&'static str)| {
        (*heading, if at < names { Lean::Left } else { Lean::Right })
    };
    Table::new(&headings.iter().enumerate().map(lean).collect::<Vec<_>>())
}

/// Records and bytes in, records and bytes out.
fn rates(cores: &[CoreView]) -> [String; 4] {
    let sum = |of: fn(&CoreView) -> u64| cores.iter().map(of).reduce(u64::saturating_add);
    [
        sum(|it| it.records_in_per_second).map(grouped),
        sum(|it| it.bytes_in_per_second).map(size),
        sum(|it| it.records_out_per_second).map(grouped),
        sum(|it| it.bytes_out_per_second).map(size),
    ]
    .map(or_dash)
}

fn nodes(view: &View) -> Table {
    let mut table = table(
        &[
            "NODE", "STATE", "IN/s", "BYTES", "OUT/s", "BYTES", "CPU", "MEMORY", "FREE",
        ],
        2,
    );
    for node in &view.nodes {
        // The JSON values are older than the labels, and are an interface.
        let label = match node.state {
            "there" => "up",
            "gone" => "down",
            other => other,
        };
        let names = [node.node.to_string(), label.to_string()];
        let cpu = node.cpu_percent.map(|percent| format!("{percent}%"));
        let used = [
            cpu,
            node.resident_bytes.map(size),
            node.free_bytes.map(size),
        ]
        .map(or_dash);
        table.row([&names[..], &rates(&node.cores), &used].concat());
    }
    table
}

fn cores(view: &View) -> Table {
    let mut table = table(
        &[
            "CORE",
            "IN/s",
            "BYTES",
            "OUT/s",
            "BYTES",
            "P99",
            "PARTITIONS",
            "CLIENTS",
        ],
        1,
    );
    for node in &view.nodes {
        for core in &node.cores {
            let name = [format!("{}/{}", node.node, core.core)];
            let rest = [
                time(core.produce_p99_ns),
                grouped(core.partitions),
                grouped(core.connections),
            ];
            table.row([&name[..], &rates(std::slice::from_ref(core)), &rest].concat());
        }
    }
    table
}

fn produce(view: &View) -> Table {
    let mut table = table(&["STAGE", "P50", "P99", "P99.9", "MEAN"], 1);
    for stage in &view.produce {
        let times = [stage.p50_ns, stage.p99_ns, stage.p999_ns, stage.mean_ns].map(time);
        table.row([&[stage.stage.to_string()][..], &times].concat());
    }
    table
}

fn slowest(view: &View) -> Table {
    let mut table = table(&["PARTITION", "CORE", "LONGEST"], 1);
    for slow in &view.slowest {
        let name = shortened(&format!("{}-{}", slow.topic, slow.partition));
        table.row(vec![
            name,
            format!("{}/{}", slow.node, slow.core),
            time(Some(slow.stored_ns)),
        ]);
    }
    table
}

/// Each request has a row with its stages, and below it a line with what ran ahead of it.
fn requests(view: &View) -> Vec<String> {
    let headings = ["PARTITION", "UTC", "CORE", "TOTAL", "QUEUE", "DISK", "REPL"];
    let mut table = table(&headings, 2);
    for request in view.slow_requests.iter().take(REQUESTS_MAX) {
        let moment = time_of_day(request.timestamp);
        table.row(vec![
            shortened(&format!("{}-{}", request.topic, request.partition)),
            or_dash(moment.split(['T', '.']).nth(1)),
            format!("{}/{}", request.node, request.core),
            time(Some(request.total_ns)),
            time(request.stages.map(|it| it.queue_ns)),
            time(request.stages.map(|it| it.disk_ns)),
            time(request.stages.map(|it| it.replication_ns)),
        ]);
    }

    let rendered = table.render();
    let text = plain(&rendered);
    let mut rows = text.lines().map(String::from);
    let mut lines = Vec::from_iter(rows.next());
    for (row, request) in rows.zip(&view.slow_requests) {
        lines.extend([row, causes(request)]);
    }
    lines
}

fn causes(request: &SlowRequest) -> String {
    let mut causes = Vec::from_iter(request.error.clone());
    causes.push(format!("{} ahead", size(request.write_bytes_ahead)));
    if let Some(turn) = &request.longest_turn {
        let took = time(Some(turn.took_ns));
        causes.push(format!("turn {took} ({}, core {})", turn.work, turn.core));
        causes.push(format!("unread {}", time(Some(request.unread_ns))));
    }
    format!("  {}", printable::line(&causes.join(", ")))
}

fn clients(view: &View) -> Table {
    let mut table = table(&["SOFTWARE", "CONNECTIONS"], 1);
    for client in &view.clients {
        let name = match client.software.is_empty() {
            true => "(unnamed)".to_string(),
            false => format!("{} {}", client.software, client.version),
        };
        table.row(vec![shortened(&name), grouped(client.connections)]);
    }
    table
}

fn holders(view: &View) -> Table {
    let mut table = table(&["RESOURCE", "PARTY", "NODE", "HELD"], 2);
    for holder in &view.holders {
        let held = if holder.resource.ends_with("bytes") {
            size(holder.amount)
        } else {
            grouped(holder.amount)
        };
        table.row(vec![
            holder.resource.clone(),
            shortened(&holder.party),
            holder.node.to_string(),
            held,
        ]);
    }
    table
}

fn topics(view: &View) -> Table {
    let has_bucket = view.topics.iter().any(|it| it.bucket_bytes != Some(0));
    let mut titles = vec!["TOPIC", "IN/s", "BYTES", "OUT/s", "BYTES", "ON DISKS"];
    titles.extend(has_bucket.then_some("IN BUCKET"));

    let mut table = table(&titles, 1);
    for it in &view.topics {
        let mut cells = vec![
            shortened(&it.topic),
            grouped(it.records_in_per_second),
            size(it.bytes_in_per_second),
            grouped(it.records_out_per_second),
            size(it.bytes_out_per_second),
            size(it.size_bytes),
        ];
        cells.extend(has_bucket.then(|| or_dash(it.bucket_bytes.map(size))));
        table.row(cells);
    }
    table
}

fn replicas(view: &View) -> Table {
    let mut table = table(&["PARTITION", "LEADER", "NOT IN SYNC"], 3);
    for it in &view.under_replicated {
        table.row(vec![
            shortened(&format!("{}-{}", it.topic, it.partition)),
            or_dash(it.leader),
            listed(&it.missing),
        ]);
    }
    table
}

fn peers(view: &View) -> Table {
    let mut table = table(
        &["CLIENT ID", "ADDRESS", "CONNECTIONS", "WAITING", "UNSENT"],
        2,
    );
    for it in &view.peers {
        table.row(vec![
            shortened(&it.client_id),
            shortened(&it.address),
            grouped(it.connections),
            grouped(it.requests_in_flight),
            size(it.send_queue_bytes),
        ]);
    }
    table
}
