// The list of topics, and one topic with its partitions and settings.

import { send } from "../api.js";
import { forecast } from "../deletions.js";
import { address, badge, failure, h, muted, tabs, topicLink, warnings } from "../dom.js";
import { bytes, rate, sum } from "../format.js";
import { assignments, dialog, field, input } from "../forms.js";
import { figure } from "../table.js";
import { groupList } from "./groups.js";
import { copyNote } from "./mirrors.js";
import { deleteRecords, produceRecord } from "./record-changes.js";
import { recordBrowser } from "./records.js";
import { topicSettings } from "./settings.js";

/** @import { View } from "../view.js" */

const TABS = {
  "topics/partitions": "Partitions",
  "topics/records": "Records",
  "topics/settings": "Settings",
  "topics/groups": "Readers",
};

function createTopic() {
  const optional = { type: "number", min: 1, placeholder: "The cluster's default" };
  dialog(
    "Create a topic",
    [
      input("Name", "topic", { required: true }),
      input("Partitions", "partitions", optional),
      input("Replication factor", "factor", optional),
      field("Settings, one name=value per line", h("textarea", { name: "settings" })),
    ],
    "Create",
    async (it) => {
      const topic = it.topic.trim();
      await send("POST", "cluster/topics", {
        topic,
        partitions: it.partitions || null,
        replication_factor: it.factor || null,
        settings: Object.fromEntries(assignments(it.settings)),
      });
      location.hash = address("topics/partitions", { topic });
      return `Created ${topic}.`;
    },
  );
}

/** @param {string} topic */
function growTopic(topic) {
  dialog(
    `Add partitions to ${topic}`,
    [
      h("p", {}, "Keys will map to other partitions than before. Partitions cannot be removed again."),
      input("New total", "partitions", { type: "number", min: 2, required: true }),
    ],
    "Add",
    async ({ partitions }) => {
      await send("POST", "cluster/partitions", { topic, partitions });
      return `${topic} has ${partitions} partitions.`;
    },
  );
}

/** @param {string} topic */
function deleteTopic(topic) {
  const losses = h("div", { role: "status" }, muted("Counting its records…"));
  forecast({ topic })
    .then(({ summary }) => warnings(summary), failure)
    .then((shown) => losses.replaceChildren(shown));
  dialog(
    `Delete ${topic}`,
    [
      h("p", {}, "Clients lose the topic and all its records."),
      losses,
      input("Type its name to confirm", "name", { required: true }),
    ],
    "Delete",
    async ({ name }) => {
      if (name.trim() !== topic) throw new Error(`That is not "${topic}".`);
      await send("DELETE", "cluster/topics", { topic });
      location.hash = address("topics");
      return `Deleted ${topic}.`;
    },
  );
}

/** @param {Topic} topic */
function topicState(topic) {
  if (topic.leaderless) return badge("bad", `${topic.leaderless} without leader`);
  const [worst] = topic.conditions ?? [];
  if (worst?.severity === "critical") return badge("bad", worst.name);
  if (topic.under_replicated) return badge("warn", `${topic.under_replicated} under-replicated`);
  return worst ? badge("warn", worst.name) : badge("good", "healthy");
}

/**
 * Unknown until the leader of every partition has read the bucket.
 * @param {Topic} topic
 */
function bucketBytes(topic) {
  const tiers = topic.nodes.flatMap(({ share }) => share?.tier ?? []);
  const isWhole = sum(tiers.map((it) => it.known_partitions)) === topic.partitions;
  return isWhole ? sum(tiers.map((it) => it.bucket_bytes)) : null;
}

/** @param {View} view */
export function topicsPage(view) {
  /** @type {{ at: number, rows: Topic[] }} */
  let last = { at: 0, rows: [] };
  const list = view.live(async () => {
    const listing = await view.list("cluster/topics");
    const before = last;
    const earlierRows = new Map(before.rows.map((it) => [it.topic, it]));
    last = { at: performance.now(), rows: listing.rows };
    /**
     * Node by node, because a node's counters begin at its start.
     * @param {Topic} row
     * @param {"bytes_in" | "bytes_out"} name
     */
    const growth = (row, name) => {
      const earlier = earlierRows.get(row.topic)?.nodes;
      const steps = earlier?.map(
        ({ node, share }) =>
          share &&
          Math.max(0, (row.nodes.find((it) => it.node === node)?.share?.[name] ?? 0) - share[name]),
      );
      return steps && (sum(steps) * 1000) / (last.at - before.at);
    };
    return view.table(
      "Topics",
      listing,
      view.empty("There are no topics yet, or none that you may describe."),
      [
        ["Topic", (it) => topicLink(it.topic), "text"],
        ["State", topicState],
        figure("Partitions", (it) => it.partitions),
        ["Replicas", (it) => it.replication_factor, "number"],
        figure("Size of all replicas", (it) => sum(it.nodes.map((it) => it.share?.log_bytes)), bytes),
        listing.rows.some((it) => it.nodes.some(({ share }) => share?.tier)) &&
          figure("In the bucket", bucketBytes, bytes),
        figure("In", (it) => growth(it, "bytes_in"), rate),
        figure("Out", (it) => growth(it, "bytes_out"), rate),
      ],
    );
  });
  return [h("h1", {}, "Topics"), view.searchBar(view.action("Create topic", createTopic)), list];
}

/** @param {Tier} state */
function tier(state) {
  const uploaded = state.uploaded_end == null ? "unknown size" : bytes(state.bucket_bytes);
  const sizes = `${uploaded} in the bucket, ${bytes(state.lag_bytes)} not uploaded`;
  return [`${sizes}, local from ${state.local_start} `, state.problem && badge("bad", state.problem)];
}

/** @param {Compaction} state */
function compaction(state) {
  if (state.blocked) return badge("bad", state.blocked);
  if (state.percent != null) return `compacting, ${state.percent}%`;
  return `${state.compacted_below == null ? "no pass yet" : `compacted below ${state.compacted_below}`}, ${bytes(state.dirty_bytes)} dirty`;
}

/** @param {View} view */
function partitionList(view) {
  const { topic } = view.fields;
  return view.live(async () => {
    const listing = await view.list("cluster/partitions", { topic });
    return view.table("Partitions", listing, "There are no more partitions.", [
      [
        "Partition",
        ({ partition }) => h("a", { href: address("topics/records", { topic, partition }) }, partition),
      ],
      ["Leader", (it) => it.leader ?? badge("bad", "none")],
      [
        "Replicas",
        (it) =>
          it.replicas.map((node) =>
            it.in_sync.includes(node) ? badge("good", node) : badge("warn", `${node} not in sync`),
          ),
      ],
      ["Start offset", (it) => it.log?.log_start, "number"],
      ["End offset", (it) => it.log?.high_watermark, "number"],
      figure("Size", (it) => it.log?.log_bytes, bytes),
      listing.rows.some((it) => it.log?.compaction) && [
        "Compaction",
        (it) => it.log?.compaction && compaction(it.log.compaction),
      ],
      listing.rows.some((it) => it.log?.tier) && [
        "Tiered storage",
        (it) => it.log?.tier && tier(it.log.tier),
      ],
    ]);
  });
}

/** @param {View} view */
export function topicPage(view) {
  const { topic } = view.fields;
  const body =
    { "topics/records": recordBrowser, "topics/settings": topicSettings, "topics/groups": groupList }[
      view.path
    ] ?? partitionList;
  const writers = [
    view.action("Produce a record", () => produceRecord(topic)),
    view.action("Add partitions", () => growTopic(topic)),
  ];
  return [
    h("h1", {}, topic),
    copyNote(view, topic, writers),
    h(
      "div",
      { class: "row" },
      writers,
      view.action("Delete records", () => deleteRecords(topic)),
      view.action("Delete topic", () => deleteTopic(topic)),
    ),
    tabs("Topic", TABS, view.path, { topic }),
    body(view),
  ];
}
