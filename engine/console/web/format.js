export const UNKNOWN = "–";
const GROUPED = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const BYTE_UNITS = { B: 1, kB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12 };
const TIME_UNITS = { µs: 0.001, ms: 1, s: 1e3, min: 6e4, h: 36e5, d: 864e5 };

/** @typedef {number | null | undefined} Figure */

/** @param {Figure} value */
export const count = (value) => (value == null ? UNKNOWN : GROUPED.format(value));

/**
 * @param {Figure} value
 * @param {Record<string, number>} units
 */
function scaled(value, units) {
  if (value == null) return UNKNOWN;
  const all = Object.entries(units);
  const [name, size] = all.findLast(([, size]) => value >= size) ?? all[0];
  return `${Number((value / size).toPrecision(3))} ${name}`;
}

/** @param {Figure} value */
export const bytes = (value) => scaled(value && Math.round(value), BYTE_UNITS);
/** @param {Figure} value */
export const rate = (value) => (value == null ? UNKNOWN : `${bytes(value)}/s`);
/** @param {Figure} ms */
export const duration = (ms) => (ms === 0 ? "0" : scaled(ms, TIME_UNITS));
/** @param {Figure[]} values */
export const sum = (values) => values.map((it) => it ?? 0).reduce((a, b) => a + b, 0);

/**
 * In the browser's time zone. Producers choose timestamps, so any number may come.
 * @param {number} ms
 */
export function moment(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return ms < 0 || Number.isNaN(local.getTime())
    ? String(ms)
    : local.toISOString().slice(0, -1).replace("T", " ");
}

/** @param {Pair[]} pairs */
export function partitions(pairs) {
  return (
    [...Map.groupBy(pairs, (it) => it[0])]
      .map(([topic, own]) => `${topic} (${own.map((it) => it[1]).join(", ")})`)
      .join(", ") || UNKNOWN
  );
}

/**
 * Escapes control characters, and those that reorder text.
 * @param {string} text
 */
export const printable = (text) =>
  text.replace(
    /(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu,
    (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );

/**
 * Works on the tokens, because parsing would round large numbers.
 * @param {string} json
 */
function indented(json) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, 20))}`;
  return json.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") {
      depth--;
      return line() + token;
    }
    if (["{", "[", ","].includes(token)) return token + line();
    return token === ":" ? ": " : token.trim();
  });
}

/** @param {Uint8Array} data */
const hex = (data) =>
  Array.from(data, (byte, at) => byte.toString(16).padStart(2, "0") + (at % 16 === 15 ? "\n" : " "))
    .join("")
    .trimEnd();

/**
 * `auto` and `json` indent valid JSON, and `auto` shows what is not UTF-8 as hex.
 * @param {Excerpt} excerpt
 * @param {string} form
 */
export function content(excerpt, form) {
  if (!excerpt) return "(null)";
  const data = Uint8Array.from(atob(excerpt.base64), (it) => it.charCodeAt(0));
  const isCut = data.length < excerpt.size;
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(data, { stream: isCut });
  const more = isCut ? " …" : "";
  if (form === "hex" || (form === "auto" && text.includes("\ufffd"))) return hex(data) + more;
  if (form === "text" || isCut) return text + more;
  try {
    JSON.parse(text);
    return indented(text);
  } catch {
    return text;
  }
}
