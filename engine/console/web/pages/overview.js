// Health, nodes, throughput, and where the time of a produce goes.

import { get } from "../api.js";
import { chart } from "../chart.js";
import { address, badge, h, muted, notice, tiles, update, warnings } from "../dom.js";
import { bytes, count, duration, moment, rate, sum } from "../format.js";
import { select, valuesOf } from "../forms.js";
import { figure } from "../table.js";
import { SLOW_REFRESH_MS } from "../view.js";

/** @import { View } from "../view.js" */

const STAGES = ["total", "queue", "disk", "replication", "reply"];
const SPANS = { 1: "Last minute", 5: "Last 5 minutes", 15: "Last 15 minutes", 60: "Last hour" };

/** @param {Cluster} cluster */
export function health(cluster) {
  const isFine = !cluster.findings.length && !cluster.warnings.length;
  const fine = cluster.partitions
    ? "Healthy: every partition has a leader and all its replicas in sync."
    : "Healthy, and without topics so far.";
  return h(
    "div",
    { role: "status" },
    isFine && notice("good", fine),
    cluster.conditions.map(({ severity, text }) =>
      severity === "notice" && !cluster.findings.includes(text)
        ? h("p", {}, muted(text))
        : notice(severity === "critical" ? "bad" : "warn", text),
    ),
    warnings(cluster.warnings),
  );
}

/**
 * @param {Cluster} cluster
 * @param {ClusterNode} node
 */
export const nodeState = (cluster, node) => [
  node.up ? badge("good", "up") : badge("bad", "down"),
  node.up && node.lagging > 0 && badge("warn", "catching up"),
  node.mode !== "active" && badge("warn", node.mode),
  !cluster.standalone && node.id === cluster.controller && badge("muted", "controller"),
];

/**
 * @param {ClusterNode[]} nodes
 * @param {keyof Core} name
 */
function total(nodes, name) {
  const cores = nodes.flatMap((it) => it.cores ?? []);
  return cores.length ? sum(cores.map((it) => it[name])) : null;
}

/**
 * @param {View} view
 * @param {Cluster} cluster
 */
function nodeTables(view, cluster) {
  const chosen = cluster.nodes.find((it) => cluster.standalone || String(it.id) === view.fields.node);
  return [
    h("h2", {}, "Nodes"),
    view.table("Nodes", cluster.nodes, "No node has joined yet.", [
      ["Node", (it) => h("a", { href: address("", { ...view.fields, node: it.id }) }, `Node ${it.id}`)],
      ["State", (it) => nodeState(cluster, it)],
      ["Address", (it) => it.address],
      ["Version", (it) => it.version],
      figure("Uptime", (it) => it.uptime_ms, duration),
      ["Cores", (it) => it.cores?.length || null, "number"],
      figure("Leaders", (it) => it.leaders),
      figure("In", (it) => total([it], "bytes_in_per_s"), rate),
      figure("Out", (it) => total([it], "bytes_out_per_s"), rate),
      figure("Disk free", (it) => it.disk_usable_bytes, bytes),
    ]),
    chosen && [
      h("h2", {}, `Cores of node ${chosen.id}`),
      view.table(
        "Cores",
        [...(chosen.cores ?? []).entries()],
        "The node has not reported yet.",
        [
          ["Core", ([core]) => core],
          figure("Replicas", ([, it]) => it.partitions),
          figure("Connections", ([, it]) => it.connections),
          figure("In", ([, it]) => it.bytes_in_per_s, rate),
          figure("Out", ([, it]) => it.bytes_out_per_s, rate),
        ],
        "cores",
      ),
    ],
  ];
}

/** @param {View} view */
function charts(view) {
  const { node } = view.fields;
  const minutes = Object.hasOwn(SPANS, view.fields.minutes) ? view.fields.minutes : "5";
  const spanMs = Number(minutes) * 60_000;
  const latency = ["p50", "p99", "p99.9"].map((it) =>
    chart(view, it, STAGES, (us) => duration(us && us / 1000)),
  );
  const traffic = [
    chart(view, "Records per second", ["in", "out"], count),
    chart(view, "Bytes per second", ["in", "out"], rate),
  ];
  /** @type {Map<number, Map<number, Sample>>} By time and node. */
  const samples = new Map();
  let after = 0;
  const gapNote = h("div");
  const status = view.live(async () => {
    const { nodes, members, now_ms, interval_ms } = await get("cluster/history", { after, span: spanMs });
    // Not every node has taken the newest sample yet.
    const end = Math.floor(now_ms / interval_ms - 0.25) * interval_ms;
    after = end - 3 * interval_ms;
    for (const [id, own] of nodes.filter(([id]) => !node || String(id) === node)) {
      for (const it of own) samples.set(it[0], (samples.get(it[0]) ?? new Map()).set(id, it));
    }
    const times = Array.from(
      { length: spanMs / interval_ms },
      (_, back) => end - back * interval_ms,
    ).reverse();
    for (const time of samples.keys()) if (time < times[0]) samples.delete(time);
    const columns = times.map((time) => [...(samples.get(time)?.values() ?? [])]);
    const expected = members.filter((id) => !node || String(id) === node);
    const first = columns.findIndex((all) => all.length);
    // Nodes that start together may take their first samples one interval apart.
    const missing = times.map((time, at) =>
      first < 0 || at <= first ? [] : expected.filter((id) => !samples.get(time)?.has(id)),
    );
    const gaps = [...missing.keys()].filter((at) => missing[at].length);
    update(
      gapNote,
      gaps.length > 0 &&
        notice(
          "warn",
          `Shaded periods lack the samples of node ${[...new Set(missing.flat())].join(", ")}.`,
        ),
    );
    for (const [at, it] of traffic.entries())
      it.show(
        times,
        [at, at + 2].map((kind) =>
          columns.map((all) => (all.length ? sum(all.map((it) => it[1][kind])) : null)),
        ),
        gaps,
      );
    for (const [at, it] of latency.entries())
      it.show(
        times,
        STAGES.map((_, stage) =>
          columns.map((all) => Math.max(0, ...all.map((it) => it[2][stage][at] ?? 0)) || null),
        ),
        gaps,
      );
    return muted(
      columns.flat().some((it) => it[2][0][0])
        ? `Percentiles over 2 s, of ${node ? `node ${node}` : "the slowest node"}. The stages' percentiles do not add up to the total.`
        : "Nothing was produced in this period.",
    );
  }, 2000);
  const period = h(
    "form",
    { class: "bar" },
    select("Period", "minutes", SPANS, minutes),
    node && h("a", { href: address("", { minutes }) }, "All nodes"),
    status,
  );
  period.onchange = () => {
    location.hash = address("", { node, ...valuesOf(period) });
  };
  return [
    h("h2", {}, "Produce latency"),
    period,
    gapNote,
    h(
      "div",
      { class: "grid" },
      latency.map((it) => it.element),
    ),
    h("h2", {}, "Throughput"),
    h(
      "div",
      { class: "grid" },
      traffic.map((it) => it.element),
    ),
  ];
}

/** @param {number | null | undefined} ns */
const nanoseconds = (ns) => duration(ns && ns / 1e6);

/** @param {View} view */
async function slowRequests(view) {
  return view.table(
    "Slowest produce requests",
    await view.list("cluster/slow-requests", {}, "slow"),
    "No produce request was acknowledged in the last five minutes.",
    [
      ["Time", (it) => moment(it.timestamp)],
      ["Partition", (it) => [`${it.topic}-${it.partition} `, it.error && badge("bad", it.error)]],
      ["Node/core", (it) => `${it.node}/${it.core}`],
      figure("Size", (it) => it.bytes, bytes),
      figure("Unread", (it) => it.unread_ns, nanoseconds),
      figure("Total", (it) => it.total_ns, nanoseconds),
      figure("Queue", (it) => it.stages?.queue_ns, nanoseconds),
      figure("Disk", (it) => it.stages?.disk_ns, nanoseconds),
      figure("Replication", (it) => it.stages?.replication_ns, nanoseconds),
      figure("Writes ahead", (it) => it.write_bytes_ahead, bytes),
      figure("Longest turn", (it) => it.longest_turn?.took_ns, nanoseconds),
      ["Work", ({ longest_turn: turn }) => turn && `${turn.work} on core ${turn.core}`],
    ],
    "slow",
  );
}

/** @param {View} view */
export function overviewPage(view) {
  const below = h("div");
  const summary = view.live(async () => {
    const cluster = await get("cluster");
    const { nodes } = cluster;
    update(below, nodeTables(view, cluster));
    return [
      health(cluster),
      tiles({
        "Nodes up": `${nodes.filter((it) => it.up).length} of ${nodes.length}`,
        Topics: count(cluster.topics),
        Partitions: count(cluster.partitions),
        "Under-replicated": h(
          "span",
          { class: cluster.under_replicated > 0 && "warn" },
          count(cluster.under_replicated),
        ),
        Connections: count(total(nodes, "connections")),
        In: rate(total(nodes, "bytes_in_per_s")),
        Out: rate(total(nodes, "bytes_out_per_s")),
      }),
    ];
  });
  const slow = view.live(() => slowRequests(view), SLOW_REFRESH_MS);
  return [
    h("h1", {}, "Overview"),
    summary,
    charts(view),
    below,
    h("h2", {}, "Slowest produce requests"),
    slow,
  ];
}
