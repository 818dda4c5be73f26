// What only the page of a share group has: its settings and its dead letters.

import { address, h, muted } from "../dom.js";
import { Scan } from "../scan.js";
import { SLOW_REFRESH_MS } from "../view.js";
import { entry } from "./record.js";

/** @import { View } from "../view.js" */

const TOPIC_KEY = "errors.deadletterqueue.topic.name";
const SHOWN_MAX = 10;
/** A topic that is full of other groups' letters is searched only so far. */
const STEPS_MAX = 30;

/**
 * @param {View} view
 * @param {Fields} fields
 */
async function newestLetters(view, fields) {
  const scan = new Scan(fields);
  await scan.locate(view.signal);
  /** @type {StoredRecord[]} */
  const found = [];
  for (let step = 0; step < STEPS_MAX && scan.left > 0; step++) {
    // Each partition may have the newest.
    if (found.length >= SHOWN_MAX && step >= scan.ranges.length) break;
    found.push(...(await scan.step(SHOWN_MAX, view.signal)));
  }

  const newest = found.sort((a, b) => b.timestamp - a.timestamp || b.offset - a.offset).slice(0, SHOWN_MAX);
  return { newest, isComplete: scan.left === 0 };
}

/**
 * @param {View} view
 * @param {string} group
 * @param {string} topic
 */
function deadLetters(view, group, topic) {
  const fields = { topic, header: `__dlq.errors.group=${group}` };
  /** @type {Map<string, HTMLElement>} An entry that is open stays so. */
  let shown = new Map();
  return view.live(async () => {
    const { newest, isComplete } = await newestLetters(view, fields);
    shown = new Map(
      newest.map((it) => {
        const key = `${it.partition}-${it.offset}`;
        return [key, shown.get(key) ?? entry(it, topic, "auto")];
      }),
    );
    const none = isComplete ? "There are none." : "The newest records of the topic have none.";
    return [
      newest.length > 0 ? h("div", {}, [...shown.values()]) : h("p", {}, muted(none)),
      h(
        "p",
        {},
        h("a", { href: address("topics/records", fields) }, `All of them in ${topic}`),
        ". highwater group redrive sends their jobs back.",
      ),
    ];
  }, SLOW_REFRESH_MS);
}

/**
 * @param {View} view
 * @param {Group} group
 */
export function queueSections(view, { group, settings }) {
  if (settings === undefined) return [];
  if (settings === null) return [h("p", {}, muted("You may not describe the settings of this group."))];

  const topic = settings[TOPIC_KEY];
  return [
    h("h2", {}, "Dead letters"),
    topic
      ? deadLetters(view, group, topic)
      : h("p", {}, muted(`Rejected and exhausted jobs are dropped, because ${TOPIC_KEY} is not set.`)),
    h("h2", {}, "Settings"),
    view.table(
      "Settings",
      Object.entries(settings),
      "",
      [
        ["Name", ([name]) => name, "text"],
        ["Value", ([, value]) => value, "text"],
      ],
      "settings",
    ),
  ];
}
