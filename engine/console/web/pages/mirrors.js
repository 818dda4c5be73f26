// The mirrors, the account and the partitions of one, and the mark of a copy.

import { get } from "../api.js";
import { address, badge, h, topicLink } from "../dom.js";
import { duration } from "../format.js";
import { figure } from "../table.js";

/** @import { View } from "../view.js" */

/** @param {View} view */
export function mirrorsPage(view) {
  const list = view.live(async () => {
    const listing = await view.list("cluster/mirrors", {});
    const empty = "There is no mirror. highwater mirror create copies topics from another cluster.";
    return view.table("Mirrors", listing, empty, [
      ["Mirror", (it) => h("a", { href: address("mirrors/one", { mirror: it.name }) }, it.name), "text"],
      ["Source", (it) => it.source, "text"],
      ["State", (it) => it.state],
      figure("Partitions", (it) => it.partition_count),
      figure("Failing", (it) => it.failing_partitions),
      figure("Faults", (it) => it.faults),
      figure("Lag", (it) => it.lag_records),
      figure("Behind", (it) => it.lag_ms, duration),
    ]);
  });
  return [h("h1", {}, "Mirrors"), list];
}

/** @param {View} view */
export function mirrorPage(view) {
  const { mirror } = view.fields;
  const list = view.live(async () => {
    const listing = await view.list("cluster/mirror", { mirror });
    const account = view.table(
      "Account",
      listing.account,
      "A switch would lose or change nothing.",
      [
        ["Weight", (it) => (it.label === "fault" ? badge("bad", it.label) : it.label)],
        ["What a switch would lose or change", (it) => it.text, "text"],
      ],
      "entry",
    );
    // The account has the notes of the nodes too.
    const partitions = view.table(
      "Partitions",
      { ...listing, warnings: [] },
      "The mirror has no topic yet.",
      [
        ["Topic", (it) => topicLink(it.topic), "text"],
        figure("Partition", (it) => it.partition),
        ["State", (it) => (it.problem ? badge("bad", it.state) : it.state)],
        figure("End", (it) => it.end),
        figure("Lag", (it) => it.lag_records),
        figure("Behind", (it) => it.lag_ms, duration),
        ["Problem", (it) => it.problem, "text"],
      ],
    );
    return [h("h2", {}, "Account"), account, h("h2", {}, "Partitions"), partitions];
  });
  return [h("h1", {}, `Mirror ${mirror}`), list];
}

/**
 * Says that a topic is a copy, if it is one, and then removes the buttons that it would reject.
 * @param {View} view
 * @param {string} topic
 * @param {(HTMLElement | false)[]} writers
 */
export function copyNote(view, topic, writers) {
  const note = h("div");
  const show = (/** @type {string | null} */ mirror) => {
    if (!mirror || view.signal.aborted) return;
    const link = h("a", { href: address("mirrors/one", { mirror }) }, mirror);
    note.append(h("p", {}, badge("warn", "read-only"), " This topic is a copy in the mirror ", link, "."));
    for (const button of writers) if (button) button.remove();
  };
  // The page's other requests show why this one has failed.
  get("cluster/copy", { topic }).then(
    (it) => show(it.mirror),
    () => {},
  );
  return note;
}
