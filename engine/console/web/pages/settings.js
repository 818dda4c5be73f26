// The settings of a topic, and of the brokers.

import { get, send } from "../api.js";
import { applyOrAsk } from "../deletions.js";
import { address, badge, h, muted } from "../dom.js";
import { dialog, input, select } from "../forms.js";
import { isUnlimited, unitHint, withUnit } from "../units.js";

/** @import { View } from "../view.js" */

/**
 * @typedef {object} Owner
 * @property {string[]} sources Those whose values can be reset.
 * @property {(setting: Setting) => Child} scope A choice of where a change applies.
 * @property {string} path The route that changes its settings.
 * @property {(scope: string) => object} target The fields that name it in a request.
 */

/** Each read is an entry in the audit log. */
const REFRESH_SETTINGS_MS = 10_000;

/**
 * @param {Owner} owner
 * @param {Setting} setting
 * @param {boolean} isReset
 */
function configure(owner, setting, isReset) {
  const { name } = setting;
  dialog(
    `${isReset ? "Reset" : "Change"} ${name}`,
    [
      h("p", {}, setting.documentation),
      isReset
        ? h("p", {}, `The default replaces ${withUnit(setting)}.`)
        : [
            input("Value", "value", { value: withUnit(setting) ?? "" }),
            muted(unitHint(name)),
            owner.scope(setting),
          ],
    ],
    "Apply",
    ({ value, scope = setting.source }) => {
      const change = { ...owner.target(scope), settings: { [name]: value?.trim() ?? null } };
      return applyOrAsk(`Delete records by changing ${name}?`, change, async () => {
        await send("POST", owner.path, change);
        return `Changed ${name}.`;
      });
    },
  );
}

/**
 * Overrides come first, and read-only settings last.
 * @param {View} view
 * @param {Setting[]} settings
 * @param {Owner} owner
 */
function settingTable(view, settings, owner) {
  /** @param {Setting} it */
  const rank = (it) => Number(it.read_only) - Number(owner.sources.includes(it.source));
  const wanted = (view.fields.search ?? "").toLowerCase().replaceAll("_", ".");
  const rows = settings.filter((it) => it.name.includes(wanted)).sort((a, b) => rank(a) - rank(b));
  return view.table("Settings", rows, view.empty("There are no settings."), [
    [
      "Setting",
      (it) =>
        h(
          "span",
          { title: it.documentation ?? false },
          it.name.split(/(?<=\.)/).map((part) => [part, h("wbr")]),
        ),
      "text",
    ],
    [
      "Value",
      (it) => h("span", { title: it.value ?? false }, isUnlimited(it) ? "unlimited" : withUnit(it)),
      "text",
    ],
    ["Source", (it) => badge(it.source === "default" ? "muted" : "good", it.source)],
    view.mayChange && [
      "Actions",
      (it) =>
        !it.read_only && [
          owner.sources.includes(it.source) &&
            view.action("Reset", () => configure(owner, it, true), it.name),
          view.action("Change", () => configure(owner, it, false), it.name),
        ],
      "number",
    ],
  ]);
}

/** @param {View} view */
export function topicSettings(view) {
  const { topic } = view.fields;
  /** @type {Owner} */
  const owner = {
    sources: ["topic"],
    scope: () => null,
    path: "cluster/settings",
    target: () => ({ topic }),
  };
  return [
    view.searchBar(),
    view.live(
      async () => settingTable(view, (await get("cluster/settings", { topic })).rows, owner),
      REFRESH_SETTINGS_MS,
    ),
  ];
}

/** @param {View} view */
export function brokerSettings(view) {
  const node = Number(view.fields.node ?? view.node);
  /** @type {Owner} */
  const owner = {
    sources: ["cluster", "broker"],
    scope: (it) =>
      select(
        "Apply to",
        "scope",
        { cluster: "All nodes without a value of their own", broker: `Node ${node}` },
        it.source,
      ),
    path: "cluster/broker-settings",
    target: (scope) => ({ node: scope === "broker" ? node : null }),
  };
  const links = view.live(
    async () =>
      h(
        "nav",
        { "aria-label": "Nodes" },
        (await get("cluster")).nodes.map(({ id }) =>
          h(
            "a",
            {
              href: address(view.path, { ...view.fields, node: id }),
              "aria-current": id === node && "page",
            },
            `Node ${id}`,
          ),
        ),
      ),
    REFRESH_SETTINGS_MS,
  );
  return [
    links,
    view.searchBar(),
    view.live(
      async () => settingTable(view, (await get("cluster/broker-settings", { node })).rows, owner),
      REFRESH_SETTINGS_MS,
    ),
  ];
}
