// Requests to the node that served the page.

import { tokenHeader } from "./token.js";

const READ_TIMEOUT_MS = 20_000;
const SAVE_TIMEOUT_MS = 60_000;

// Pages poll by themselves, which must not keep a session alive.
let activeMs = Date.now();
for (const kind of ["pointerdown", "keydown", "wheel"]) {
  addEventListener(
    kind,
    () => {
      activeMs = Date.now();
    },
    { capture: true, passive: true },
  );
}

export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} message
   * @param {{ cluster?: string, sso?: boolean }} about What a request for a login says about the node.
   */
  constructor(status, message, about = {}) {
    super(message);
    this.status = status;
    this.about = about;
  }
}

/**
 * Leaves out empty fields.
 * @param {Record<string, unknown>} fields
 */
export function query(fields) {
  const pairs = Object.entries(fields).filter(([, value]) => (value ?? "") !== "");
  return pairs.length ? `?${new URLSearchParams(pairs.map(([name, value]) => [name, String(value)]))}` : "";
}

/**
 * @param {string} path
 * @param {RequestInit} options
 */
async function respond(path, options) {
  const idle = { "Highwater-Idle-Ms": String(Date.now() - activeMs) };
  const headers = { ...options.headers, ...idle, ...tokenHeader() };
  const response = await fetch(`v1/${path}`, { ...options, headers }).catch(() => {
    const doubt = options.method ? " The change may or may not have been made." : "";
    throw new ApiError(0, `This node does not respond. Every other node has the same console.${doubt}`);
  });
  if (response.ok) return response;
  if (response.status === 401 && path !== "session") dispatchEvent(new Event("session"));
  const body = await response.json().catch(() => null);
  throw new ApiError(response.status, body?.error ?? foreign(response), body ?? {});
}

/** @param {Response} response */
const foreign = (response) => `The response is not from Highwater (${response.status}).`;

/**
 * @param {string} path
 * @param {RequestInit} options
 */
async function request(path, options) {
  const response = await respond(path, options);
  const body = await response.json().catch(() => null);
  if (!body) throw new ApiError(response.status, foreign(response));
  return body;
}

/**
 * Saves a part of a record as a file. A plain link could not send the token.
 * @param {Record<string, unknown>} fields
 * @param {string} name
 */
export async function download(fields, name) {
  const response = await respond(`cluster/download${query(fields)}`, {});
  const href = URL.createObjectURL(await response.blob());
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), SAVE_TIMEOUT_MS);
}

/**
 * @template {keyof Responses} Path
 * @param {Path} path
 * @param {Record<string, unknown>} fields
 * @returns {Promise<Responses[Path]>}
 */
export function get(path, fields = {}) {
  return request(path + query(fields), { signal: AbortSignal.timeout(READ_TIMEOUT_MS) });
}

/**
 * @param {"POST" | "DELETE"} method
 * @param {string} path
 * @param {object} fields
 * @returns {Promise<Record<string, number>>}
 */
export function send(method, path, fields = {}) {
  return request(path, {
    method,
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(fields),
  });
}
