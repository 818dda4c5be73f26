// Says what a change deletes before it is made.

import { send } from "./api.js";
import { warnings } from "./dom.js";
import { dialog } from "./forms.js";

/**
 * `records` is null if the number is unknown. It throws if the change would be rejected.
 * @param {object} change
 */
export async function forecast(change) {
  /** @type {unknown} */
  const response = await send("POST", "cluster/previews", change);
  return /** @type {{ records: number | null, summary: string[] }} */ (response);
}

/**
 * Applies a change at once if it is known to delete nothing, and asks first otherwise.
 * @param {string} title
 * @param {object} change
 * @param {() => Promise<string>} apply Returns what to report.
 */
export async function applyOrAsk(title, change, apply) {
  const { records, summary } = await forecast(change);
  if (records === 0) return apply();
  dialog(title, warnings(summary), "Apply and delete", apply);
  return null;
}
