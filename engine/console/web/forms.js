// Fields, forms and dialogs.

import { button, failure, h, muted, notice, update } from "./dom.js";

const TOAST_MS = 6000;
let fieldCount = 0;

export const toasts = h("div", { id: "toast", role: "status" });

/**
 * @param {string} label
 * @param {HTMLElement} control
 */
export function field(label, control) {
  control.id = `field-${fieldCount++}`;
  return h("div", { class: "field" }, h("label", { for: control.id }, label), control);
}

/**
 * @param {string} label
 * @param {string} name
 */
export const input = (label, name, attributes = {}) =>
  field(
    label,
    h("input", { name, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes }),
  );

/**
 * @param {string} label
 * @param {string} name
 * @param {Fields | string[]} options
 */
export function select(label, name, options, chosen = "") {
  const pairs = Array.isArray(options) ? options.map((it) => [it, it]) : Object.entries(options);
  return field(
    label,
    h(
      "select",
      { name },
      pairs.map(([value, text]) => h("option", { value, selected: value === chosen }, text)),
    ),
  );
}

/**
 * @param {HTMLFormElement} form
 * @returns {Fields}
 */
export const valuesOf = (form) =>
  Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value)]));

/**
 * Reads lines of `name=value`.
 * @param {string} text
 */
export function assignments(text) {
  return text
    .split(/\r?\n/)
    .filter((line) => line.trim())
    .map((line) => {
      const at = line.indexOf("=");
      if (at < 1) throw new Error(`The line "${line}" is not name=value.`);
      return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
    });
}

/**
 * Shows an error of `submit` and keeps what was typed.
 * @param {Child} content
 * @param {string} action
 * @param {(values: Fields) => Promise<unknown>} submit
 * @param {Child} beside
 */
export function form(content, action, submit, beside = null) {
  const problem = h("div");
  const confirm = h("button", { class: "primary" }, action);
  const element = h(
    "form",
    { class: "stack" },
    content,
    problem,
    h("div", { class: "row" }, confirm, beside),
  );
  element.onsubmit = async (event) => {
    event.preventDefault();
    confirm.disabled = true;
    update(problem, muted("Working…"));
    try {
      await submit(valuesOf(element));
      update(problem, null);
    } catch (error) {
      if (element.isConnected) update(problem, failure(error));
      else toast(failure(error));
    }
    confirm.disabled = false;
  };
  return element;
}

/** @param {HTMLElement} message */
export function toast(message) {
  toasts.replaceChildren(message);
  setTimeout(() => message.remove(), TOAST_MS);
}

/**
 * Asks before a change. `submit` returns what to report.
 * @param {string} title
 * @param {Child} content
 * @param {string} action
 * @param {(values: Fields) => Promise<string | null>} submit
 */
export function dialog(title, content, action, submit) {
  const element = h("dialog", { "aria-label": title });
  element.append(
    form(
      [h("h2", {}, title), content],
      action,
      async (values) => {
        const report = await submit(values);
        element.close();
        if (report) toast(notice("good", report));
        dispatchEvent(new Event("changed"));
      },
      button("Cancel", () => element.close()),
    ),
  );
  element.onclose = () => element.remove();
  document.body.append(element);
  element.showModal();
}
