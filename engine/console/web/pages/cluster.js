// Where replicas and leaders are, what moves, and the actions on nodes.

import { get, send } from "../api.js";
import { badge, h, muted, tabs, topicLink } from "../dom.js";
import { bytes, count, duration } from "../format.js";
import { dialog, select } from "../forms.js";
import { figure } from "../table.js";
import { SLOW_REFRESH_MS } from "../view.js";
import { health, nodeState } from "./overview.js";
import { brokerSettings } from "./settings.js";

/** @import { View } from "../view.js" */

/** The button, what it does, and what forcing it accepts. */
const ACTIONS = {
  maintain: [
    "Start maintenance",
    "If the cluster can do without the node, its leaders move away and you can stop it.",
    "Accept an outage of partitions that need all their replicas (--allow-unreplicated)",
  ],
  drain: [
    "Drain",
    "All its replicas move to other nodes, and it gets no new ones.",
    "Accept fewer replicas if too few nodes remain (--fewer-replicas)",
  ],
  resume: ["Resume", "The node can lead and get replicas again.", ""],
};

/**
 * @param {View} view
 * @param {number} node
 * @param {keyof typeof ACTIONS} action
 */
function nodeAction(view, node, action) {
  const [title, effect, risk] = ACTIONS[action];
  return view.action(
    title,
    () =>
      dialog(
        `${title}: node ${node}`,
        [h("p", {}, effect), risk && select(risk, "force", ["No", "Yes"])],
        title,
        async ({ force }) => {
          await send("POST", "cluster/nodes", { node, action, force: force === "Yes" });
          return `Node ${node} is ${{ maintain: "in maintenance and can be stopped", drain: "being drained", resume: "in service" }[action]}.`;
        },
      ),
    `node ${node}`,
  );
}

function electLeaders() {
  dialog(
    "Elect preferred leaders",
    h("p", {}, "Each partition's first replica takes over, if it is in sync."),
    "Elect",
    async () => `Leaders that changed: ${(await send("POST", "cluster/elections")).elected}.`,
  );
}

/**
 * @param {View} view
 * @param {Cluster} cluster
 */
function racks(view, cluster) {
  const max = Math.max(1, ...cluster.nodes.map((it) => it.replicas));
  /**
   * @param {string} name
   * @param {number} value
   */
  const bar = (name, value) => h("label", {}, `${name}: ${count(value)}`, h("progress", { value, max }));
  /** @param {ClusterNode} node */
  const card = (node) =>
    h(
      "div",
      { class: "node" },
      h("h3", {}, `Node ${node.id} `, nodeState(cluster, node)),
      bar("Leaders", node.leaders),
      bar("Replicas", node.replicas),
      !cluster.standalone &&
        h(
          "div",
          { class: "row" },
          nodeAction(view, node.id, node.mode === "active" ? "maintain" : "resume"),
          node.replicas > 0 && nodeAction(view, node.id, "drain"),
        ),
    );
  return h(
    "div",
    { class: "grid" },
    [...Map.groupBy(cluster.nodes, (it) => it.rack || it.id).values()].map((own) =>
      h("div", { class: "card" }, muted(own[0].rack ? `Rack ${own[0].rack}` : "No rack"), own.map(card)),
    ),
  );
}

/** @param {View} view */
async function moves(view) {
  const listing = await view.list("cluster/moves", {}, "moves");
  return view.table(
    "Moves",
    listing,
    "No replica is moving.",
    [
      ["Topic", (it) => topicLink(it.topic), "text"],
      ["Partition", (it) => it.partition, "number"],
      ["From", (it) => it.from.join(", ")],
      ["To", (it) => it.to.join(", ")],
      [
        "Progress",
        (it) => [
          h("progress", { value: it.copied_bytes ?? 0, max: it.bytes || 1, "aria-label": "Copied" }),
          ` ${bytes(it.copied_bytes)} of ${bytes(it.bytes)}`,
        ],
        undefined,
        (it) => (it.copied_bytes ?? 0) / (it.bytes || 1),
      ],
    ],
    "moves",
  );
}

/**
 * @param {View} view
 * @param {Cluster} cluster
 */
function holders(view, cluster) {
  const rows = cluster.nodes.flatMap((node) =>
    (node.holders ?? []).map((it) => ({ ...it, node: node.id })),
  );
  const unknown = cluster.nodes.filter((node) => !node.holders).map((node) => node.id);
  const table = view.table(
    "Largest holders",
    rows,
    "No node reports a holder.",
    [
      ["Resource", (it) => it.resource.replaceAll("_", " "), "text"],
      ["Principal or address", (it) => it.party, "text"],
      ["Node", (it) => it.node, "number"],
      [
        "Held",
        (it) => (it.resource.endsWith("bytes") ? bytes : count)(it.amount),
        "number",
        (it) => it.amount,
      ],
    ],
    "holders",
  );
  return [table, unknown.length > 0 && muted(`Nodes that have not reported: ${unknown.join(", ")}.`)];
}

/** @param {View} view */
async function replicaMap(view) {
  const listing = await view.list("cluster/topics");
  const ids = [...new Set(listing.rows.flatMap((it) => it.nodes.map((it) => it.node)))].sort(
    (a, b) => a - b,
  );
  /**
   * @param {number} id
   * @returns {[string, (topic: Topic) => Child]}
   */
  const column = (id) => [
    `Node ${id}`,
    (topic) => {
      const it = topic.nodes.find((it) => it.node === id);
      return (
        it && badge(it.leaders ? "good" : "muted", `leads ${count(it.leaders)} of ${count(it.replicas)}`)
      );
    },
  ];
  return view.table("Replicas by topic", listing, view.empty("There are no topics."), [
    ["Topic", (it) => topicLink(it.topic), "text"],
    ...ids.map(column),
  ]);
}

/** @param {View} view */
const heading = (view) => [
  h("h1", {}, "Cluster"),
  tabs("Cluster", { cluster: "Nodes", "cluster/settings": "Settings" }, view.path),
];

/** @param {View} view */
export const brokerSettingsPage = (view) => [heading(view), brokerSettings(view)];

/** @param {View} view */
export function clusterPage(view) {
  const top = view.live(async () => {
    const [cluster, moving] = await Promise.all([get("cluster"), moves(view)]);
    return [
      health(cluster),
      h("h2", {}, "Nodes by rack"),
      racks(view, cluster),
      h("h2", {}, "Moves"),
      moving,
      h("h2", {}, "Largest holders"),
      holders(view, cluster),
      h("h2", {}, "Recent elections"),
      view.table(
        "Elections",
        cluster.elections.slice(0, 20),
        cluster.standalone
          ? "A standalone node holds no elections."
          : "The current controller has held no election.",
        [
          ["When", (it) => `${duration(it.ago_ms)} ago`, undefined, (it) => it.ago_ms],
          ["Cause", (it) => it.cause, "text"],
          ["Former leader", (it) => it.former_leader, "number"],
          figure("Partitions", (it) => it.partitions),
          figure("Longest", (it) => it.longest_us / 1000, duration),
        ],
        "elections",
      ),
      !cluster.standalone &&
        h("div", { class: "row" }, view.action("Elect preferred leaders", electLeaders)),
    ];
  });
  return [
    heading(view),
    top,
    h("h2", {}, "Replicas by topic"),
    view.searchBar(),
    view.live(() => replicaMap(view), SLOW_REFRESH_MS),
  ];
}
