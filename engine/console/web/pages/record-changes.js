// Produces and deletes records.

import { get, send } from "../api.js";
import { encode } from "../content.js";
import { forecast } from "../deletions.js";
import { h, warnings } from "../dom.js";
import { assignments, dialog, field, input, select } from "../forms.js";
import { figure, table } from "../table.js";

const FORMS = {
  text: "Text",
  hex: "Bytes in hex",
  base64: "Bytes in base64",
  schema: "JSON for the registry's latest schema",
};

/** @param {string} topic */
export function produceRecord(topic) {
  dialog(
    `Produce a record to ${topic}`,
    [
      h("p", {}, "Every consumer of the topic will receive it."),
      select("The key is", "keyForm", { ...FORMS, int32: "A 32-bit number", int64: "A 64-bit number" }),
      input("Key", "key"),
      select("The value is", "valueForm", { ...FORMS, tombstone: "Null: a tombstone" }),
      field("Value", h("textarea", { name: "value", rows: 5 })),
      field("Headers, one name=value per line", h("textarea", { name: "headers" })),
      input("Partition", "partition", { type: "number", min: 0, placeholder: "By its key" }),
    ],
    "Produce",
    async (it) => {
      const isTombstone = it.valueForm === "tombstone";
      if (isTombstone && (it.value || !it.key)) throw new Error("A tombstone has a key and no value.");
      const base64 = it.keyForm !== "text" || (it.valueForm !== "text" && !isTombstone);
      /** @param {string} name */
      const part = async (name) => {
        const form = it[`${name}Form`];
        if (form !== "schema") return base64 ? encode(it[name], form) : it[name];
        return (await send("POST", "cluster/encoded", { topic, part: name, json: it[name] })).base64;
      };
      const { partition, offset } = await send("POST", "cluster/records", {
        topic,
        base64,
        key: it.key ? await part("key") : null,
        value: isTombstone ? null : await part("value"),
        headers: assignments(it.headers),
        partition: it.partition || null,
      });
      dispatchEvent(new Event("records"));
      return `Stored in partition ${partition} at offset ${offset}.`;
    },
  );
}

/**
 * The dialog deletes exactly the offsets that it shows, and spares records that arrive meanwhile.
 * @param {string} topic
 * @param {Fields} wanted
 */
async function previewDeletion(topic, { partition, target, offset, time }) {
  if (Boolean(offset) !== (target === "offset") || Boolean(time) !== (target === "time"))
    throw new Error("Enter an offset or a time only if you delete before one, and then that one.");
  const logs = await get("cluster/offsets", { topic, time: time && Date.parse(time) });
  const cuts = logs.rows
    .filter((it) => !partition || Number(partition) === it.partition)
    .map((it) => ({ ...it, before: Math.min(offset ? Number(offset) : (it.at_time ?? it.end), it.end) }))
    .filter((it) => it.before > it.start);
  if (!cuts.length) throw new Error("No available partition has such records.");
  const { summary } = await forecast({ topic, offsets: cuts.map((it) => [it.partition, it.before]) });
  dialog(
    `Delete records of ${topic}`,
    [
      warnings([...logs.warnings, ...summary]),
      table("Deleted offsets", cuts, "", [
        ["Partition", (it) => it.partition],
        figure("Offsets deleted", (it) => it.before - it.start),
        figure("Offsets kept", (it) => it.end - it.before),
      ]),
      input("Type the topic's name to confirm", "name", { required: true }),
    ],
    "Delete",
    async ({ name }) => {
      if (name.trim() !== topic) throw new Error(`That is not "${topic}".`);
      for (const [done, { partition, before }] of cuts.entries()) {
        await send("DELETE", "cluster/records", { topic, partition, before }).catch((error) => {
          throw new Error(
            `${done} of ${cuts.length} partitions are done. Partition ${partition}: ${error.message}`,
          );
        });
      }
      dispatchEvent(new Event("records"));
      return "Deleted the records.";
    },
  );
  return null;
}

/** @param {string} topic */
export function deleteRecords(topic) {
  dialog(
    `Choose records of ${topic} to delete`,
    [
      select("Delete", "target", {
        all: "All records",
        offset: "Those before an offset",
        time: "Those before a time",
      }),
      input("Partition", "partition", { type: "number", min: 0, placeholder: "All" }),
      input("Offset", "offset", { type: "number", min: 0 }),
      input("Local time", "time", { type: "datetime-local", step: 1 }),
    ],
    "Preview",
    (wanted) => previewDeletion(topic, wanted),
  );
}
