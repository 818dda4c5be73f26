// The open transactions.

import { get } from "../api.js";
import { h, table } from "../dom.js";
import { duration, partitions } from "../format.js";

/** @import { View } from "../view.js" */

/** @param {View} view */
export function transactionsPage(view) {
  const list = view.live(async () => {
    const listing = await get("cluster/transactions", { skip: view.fields.skip });
    return view.paged(
      listing,
      table("Transactions", listing.rows, "No transaction is open.", [
        ["Transactional id", (it) => it.id, "text"],
        ["Open for", (it) => duration(it.age_ms), "number"],
        ["Timeout", (it) => duration(it.timeout_ms), "number"],
        ["State", (it) => it.state],
        ["Producer id", (it) => it.producer_id, "number"],
        ["Partitions", (it) => partitions(it.partitions), "text"],
      ]),
    );
  });
  return [
    h("h1", {}, "Transactions"),
    h(
      "p",
      { class: "muted" },
      "Oldest first. Consumers with read_committed wait for an open transaction in its partitions.",
    ),
    list,
  ];
}
