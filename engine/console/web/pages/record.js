// One record of a list.

import { download, query } from "../api.js";
import { content } from "../content.js";
import { address, badge, failure, h, muted, notice } from "../dom.js";
import { bytes, moment } from "../format.js";
import { toast } from "../forms.js";

/**
 * @param {Record<string, unknown>} fields
 * @param {string} name
 * @param {string} text
 */
function downloadLink(fields, name, text) {
  const link = h("a", { href: `v1/cluster/download${query(fields)}`, download: name }, text);
  link.onclick = (event) => {
    event.preventDefault();
    download(fields, name).catch((error) => toast(failure(error)));
  };
  return link;
}

/** @type {Record<string, [kind: string, meaning: string]>} */
const TRANSACTIONS = {
  aborted: ["bad", "Its transaction was aborted, so consumers with read_committed skip it."],
  open: ["warn", "Its transaction was open when this page read it, so consumers with read_committed wait."],
  unknown: [
    "warn",
    "Its transaction has ended. The result shows once an earlier open transaction has ended too.",
  ],
};

/**
 * A hex dump scrolls instead of wrapping.
 * @param {string} text
 */
const block = (text) => h("pre", { tabindex: 0, class: text.startsWith("0000  ") && "dump" }, text);

/**
 * @param {StoredRecord} record
 * @param {string} topic
 * @param {string} shape
 */
export function entry(record, topic, shape) {
  const { partition, offset } = record;
  const mark = TRANSACTIONS[record.transaction ?? ""];
  /**
   * @param {"key" | "value"} part
   * @param {boolean} isBrief
   */
  const text = (part, isBrief) => content(record[part], shape, { isKey: part === "key", isBrief });
  /** @param {"key" | "value"} part */
  const brief = (part) => [record[part]?.error && badge("bad", "not decoded"), text(part, true)];
  /**
   * @param {"key" | "value"} part
   * @param {string} title
   */
  const whole = (part, title) => [
    h(
      "div",
      { class: "row" },
      h("strong", {}, title),
      record[part]?.schema && badge("muted", record[part].schema),
      record[part] &&
        downloadLink(
          { topic, partition, offset, part },
          `${topic}-${partition}-${offset}.${part}`,
          `Download ${part} (${bytes(record[part].size)})`,
        ),
    ),
    record[part]?.error && notice("warn", `Not decoded: ${record[part].error}.`),
    block(text(part, false)),
  ];
  const element = h(
    "details",
    {},
    h(
      "summary",
      {},
      h("span", {}, `${partition} @ ${offset}`),
      muted(moment(record.timestamp)),
      h("code", {}, brief("key")),
      h(
        "code",
        {},
        mark && badge(mark[0], record.transaction === "unknown" ? "result unknown" : record.transaction),
        record.value ? brief("value") : badge("muted", "tombstone"),
      ),
    ),
  );
  element.addEventListener(
    "toggle",
    () => {
      const headers = record.headers.map(
        ([name, value]) => `${content(name, "text")}=${content(value, shape).replace(/^0000 {2}/, "\n$&")}`,
      );
      element.append(
        h(
          "div",
          {},
          mark && notice("warn", mark[1]),
          whole("key", "Key"),
          whole("value", "Value"),
          headers.length > 0 && [
            h("strong", { class: "row" }, `Headers (${headers.length} of ${record.header_count})`),
            h("pre", { tabindex: 0 }, headers.join("\n")),
          ],
          h(
            "a",
            {
              class: "row",
              href: address("topics/records", { topic, partition, start: "offset", offset }),
            },
            "Link to this record",
          ),
        ),
      );
    },
    { once: true },
  );
  return element;
}
