// Consumer groups, their lag, and resetting their offsets.

import { get, send } from "../api.js";
import { chart } from "../chart.js";
import { address, badge, h, notice, tiles, topicLink, update, warnings } from "../dom.js";
import { count, duration, partitions, UNKNOWN } from "../format.js";
import { dialog, input, select } from "../forms.js";
import { figure, table } from "../table.js";
import { SLOW_REFRESH_MS } from "../view.js";
import { queueSections } from "./queue.js";

/** @import { View } from "../view.js" */

const TARGETS = {
  earliest: "The earliest offset",
  latest: "The latest offset",
  time: "A time",
  offset: "An offset",
  shift: "The current offset plus a number",
};
const POINTS_MAX = 1200;
const TREND_MS = 30_000;

/** @typedef {Lag & { at: number }} Point */

/**
 * The first call begins with the coordinator's history.
 * @param {Point[]} points
 * @param {GroupSummary} group
 */
const extended = (points, group) => [
  ...(points.length
    ? points.slice(1 - POINTS_MAX)
    : group.lag_history.map(([ago, lag]) => ({ at: Date.now() - ago, lag, lag_ms: null }))),
  { at: Date.now(), lag: group.lag, lag_ms: group.lag_ms },
];

/** @param {Point[]} points */
function slope(points) {
  const last = points[points.length - 1];
  const first = points.slice(0, -1).find((it) => it.at >= last.at - TREND_MS) ?? points.at(-2) ?? last;
  if (first.at === last.at || first.lag == null || last.lag == null) return null;
  return ((last.lag - first.lag) * 1000) / (last.at - first.at);
}

/** @param {number | null | undefined} perSecond */
function trend(perSecond) {
  if (perSecond == null) return UNKNOWN;
  const pace = `${count(Math.ceil(Math.abs(perSecond)))}/s`;
  if (!perSecond) return "steady";
  return h(
    "span",
    { class: perSecond > 0 ? "warn" : "good" },
    `${perSecond > 0 ? "rising" : "falling"} ${pace}`,
  );
}

/** @param {GroupSummary} group */
const lagOf = (group) => (group.lag_is_partial && group.lag != null ? "≥ " : "") + count(group.lag);

/**
 * All groups, or those with offsets in the URL's topic.
 * @param {View} view
 */
export function groupList(view) {
  /** @type {Map<string, Point[]>} */
  let points = new Map();
  return view.live(async () => {
    const { topic } = view.fields;
    const listing = await view.list("cluster/groups", { topic, search: view.fields.search });
    points = new Map(listing.rows.map((it) => [it.group, extended(points.get(it.group) ?? [], it)]));
    return view.table(
      "Groups",
      listing,
      view.empty(
        topic
          ? "No group has committed an offset in this topic."
          : "There are no consumer groups yet, or none that you may describe.",
      ),
      [
        [
          "Group",
          ({ group }) => h("a", { href: address("groups/group", { group }) }, group || "(empty name)"),
          "text",
        ],
        figure("Lag in time", (it) => it.lag_ms, duration),
        ["Lag in records", lagOf, "number", (it) => it.lag],
        figure("Trend", (it) => slope(points.get(it.group) ?? []), trend),
        ["State", (it) => badge({ Stable: "good", Empty: "muted" }[it.state] ?? "warn", it.state)],
        figure("Members", (it) => it.member_count),
        ["Type", (it) => it.protocol_type, "text"],
      ],
    );
  }, SLOW_REFRESH_MS);
}

/** @param {View} view */
export const groupsPage = (view) => [h("h1", {}, "Groups"), view.searchBar(), groupList(view)];

/**
 * The dialog commits exactly the offsets that it shows.
 * @param {string} group
 * @param {Fields} wanted
 */
async function preview(group, wanted) {
  const { topic, target, number, time, partition } = wanted;
  if (target === "time" && !time) throw new Error("Enter the time.");
  if (["offset", "shift"].includes(target) && !number) throw new Error("Enter the number.");
  const { offsets } = await get("cluster/group", { group });
  const current = new Map(
    offsets.filter((it) => it.topic === topic).map((it) => [it.partition, it.offset]),
  );
  const logs = await get("cluster/offsets", { topic, time: target === "time" ? Date.parse(time) : null });
  const chosen = logs.rows.filter(
    (it) =>
      (!partition || Number(partition) === it.partition) &&
      (target !== "shift" || current.has(it.partition)),
  );
  if (!chosen.length) throw new Error("No available partition matches.");
  const changes = chosen.map((it) => {
    const from = current.get(it.partition);
    const to =
      { earliest: it.start, time: it.at_time, offset: Number(number), shift: (from ?? 0) + Number(number) }[
        target
      ] ?? it.end;
    return { partition: it.partition, from, to: Math.min(Math.max(to, it.start), it.end) };
  });
  dialog(
    `New offsets in ${topic}`,
    [
      warnings(logs.warnings),
      table("New offsets", changes, "", [
        ["Partition", (it) => it.partition],
        ["Current", (it) => it.from, "number"],
        ["New", (it) => it.to, "number"],
        [
          "Effect",
          ({ from, to }) =>
            from == null || from === to
              ? null
              : `${to > from ? "skips" : "rereads"} ${count(Math.abs(to - from))}`,
        ],
      ]),
    ],
    "Commit",
    async () => {
      await send("POST", "cluster/group", {
        group,
        topic,
        offsets: changes.map((it) => [it.partition, it.to]),
      });
      return "The offsets are reset.";
    },
  );
  return null;
}

/**
 * @param {View} view
 * @param {Group["offsets"]} rows
 */
const queueTable = (view, rows) =>
  view.table("Offsets", rows, "", [
    ["Topic", (it) => topicLink(it.topic), "text"],
    ["Partition", (it) => it.partition, "number"],
    ["Start", (it) => it.offset, "number"],
    figure("Backlog", (it) => it.lag),
    figure("In flight", (it) => it.queue?.in_flight),
    figure("Redeliveries", (it) => it.queue?.redeliveries),
    figure("Archived", (it) => it.queue?.archived),
    figure("Removed", (it) => it.queue?.removed),
    figure("Age of the oldest", (it) => it.lag_ms, duration),
  ]);

/** @param {string} group */
function deleteGroup(group) {
  dialog(
    `Delete ${group}`,
    h("p", {}, "Its offsets are lost. A consumer that uses the name again starts as in a new group."),
    "Delete",
    async () => {
      await send("DELETE", "cluster/group", { group });
      location.hash = address("groups");
      return `Deleted ${group}.`;
    },
  );
}

/** @param {Group} group */
function resetOffsets(group) {
  dialog(
    `Reset the offsets of ${group.group}`,
    [
      group.member_count > 0 && notice("warn", "The group has members. Stop them before you commit."),
      select("Topic", "topic", [...new Set(group.offsets.map((it) => it.topic))]),
      input("Partition", "partition", { type: "number", min: 0, placeholder: "All" }),
      select("Move to", "target", TARGETS),
      input("Number, for an offset", "number", { type: "number" }),
      input("Local time, for a time", "time", { type: "datetime-local", step: 1 }),
    ],
    "Preview",
    (wanted) => preview(group.group, wanted),
  );
}

/**
 * @param {View} view
 * @param {Group} group
 */
function details(view, group) {
  const members = group.members ?? [];
  const readers = new Map(members.flatMap((it) => it.assigned.map((pair) => [String(pair), it.client_id])));

  return [
    h("h2", {}, "Offsets"),
    group.in_flight != null
      ? queueTable(view, group.offsets)
      : view.table("Offsets", group.offsets, "The group has committed no offsets.", [
          ["Topic", (it) => topicLink(it.topic), "text"],
          ["Partition", (it) => it.partition, "number"],
          [
            "Committed",
            ({ topic, partition, offset }) =>
              h(
                "a",
                { href: address("topics/records", { topic, partition, start: "offset", offset }) },
                offset,
              ),
            "number",
          ],
          figure("Lag in records", (it) => it.lag),
          figure("Lag in time", (it) => it.lag_ms, duration),
          ["Read by", (it) => readers.get(String([it.topic, it.partition])), "text"],
        ]),
    h("h2", {}, "Members"),
    view.table(
      "Members",
      members,
      group.members ? "The group has no members." : "Its members read topics that you may not describe.",
      [
        ["Client", (it) => it.client_id, "text"],
        ["Host", (it) => it.host],
        ["Member", (it) => it.member, "text"],
        ["Assigned", (it) => partitions(it.assigned), "text"],
      ],
      "members",
    ),
  ];
}

/** @param {View} view */
export function groupPage(view) {
  const below = h("div");
  const ofQueue = h("div");
  let shownSettings = "";
  const inTime = chart(
    view,
    "Age of the oldest unread record, since this page was opened",
    ["lag"],
    duration,
  );
  const inRecords = chart(view, "Unread records", ["lag"], count);
  /** @type {Point[]} */
  let points = [];
  const summary = view.live(async () => {
    const group = await get("cluster/group", { group: view.fields.group });
    points = extended(points, group);
    // An empty point gives the first minute its width.
    const drawn = [
      { at: Math.min(points[0].at - 1, Date.now() - 60_000), lag: null, lag_ms: null },
      ...points,
    ];
    const times = drawn.map((it) => it.at);
    inTime.show(times, [drawn.map((it) => it.lag_ms)]);
    inRecords.show(times, [drawn.map((it) => it.lag)]);
    update(below, details(view, group));
    const settings = JSON.stringify([group.settings]);
    if (settings !== shownSettings) update(ofQueue, queueSections(view, group));
    shownSettings = settings;
    return [
      h(
        "div",
        { class: "row" },
        group.offsets.length > 0 && view.action("Reset offsets", () => resetOffsets(group)),
        view.action("Delete group", () => deleteGroup(group.group)),
      ),
      tiles({
        State: group.state,
        Members: count(group.member_count),
        "Lag in time": duration(group.lag_ms),
        "Lag in records": lagOf(group),
        Trend: trend(slope(points)),
        ...(group.in_flight != null && {
          "In flight": count(group.in_flight),
          Redeliveries: count(group.redeliveries),
        }),
        Coordinator: `Node ${group.coordinator}`,
      }),
    ];
  });
  return [
    h("h1", {}, view.fields.group),
    summary,
    h("h2", {}, "Lag"),
    h("div", { class: "grid" }, inTime.element, inRecords.element),
    below,
    ofQueue,
  ];
}
