// The frame around all pages: login, navigation and theme.

import { ApiError, get } from "./api.js";
import { button, failure, h, muted, nodes, tabs, update } from "./dom.js";
import { toasts } from "./forms.js";
import { accessPage } from "./pages/access.js";
import { brokerSettingsPage, clusterPage } from "./pages/cluster.js";
import { groupPage, groupsPage } from "./pages/groups.js";
import { askForToken, finishSingleSignOn, loginPage, logOut } from "./pages/login.js";
import { mirrorPage, mirrorsPage } from "./pages/mirrors.js";
import { overviewPage } from "./pages/overview.js";
import { topicPage, topicsPage } from "./pages/topics.js";
import { transactionsPage } from "./pages/transactions.js";
import { takeTokenFromUrl } from "./token.js";
import { View } from "./view.js";

/** @type {Record<string, (view: View) => Child>} */
const PAGES = {
  "": overviewPage,
  topics: topicsPage,
  "topics/partitions": topicPage,
  "topics/records": topicPage,
  "topics/settings": topicPage,
  "topics/groups": topicPage,
  groups: groupsPage,
  "groups/group": groupPage,
  transactions: transactionsPage,
  mirrors: mirrorsPage,
  "mirrors/one": mirrorPage,
  cluster: clusterPage,
  "cluster/settings": brokerSettingsPage,
  access: accessPage,
  "access/roles": accessPage,
  "access/acls": accessPage,
  "access/quotas": accessPage,
};
const SECTIONS = {
  "": "Overview",
  topics: "Topics",
  groups: "Groups",
  transactions: "Transactions",
  mirrors: "Mirrors",
  cluster: "Cluster",
  access: "Access",
};

const header = h("header");
const main = h("main", { tabindex: -1 });
const root = document.documentElement;
let current = new AbortController();
let cluster = "";

function switchTheme() {
  const isDark = root.dataset.theme
    ? root.dataset.theme === "dark"
    : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem("theme", root.dataset.theme);
  dispatchEvent(new Event("changed"));
}

/**
 * @param {Child} navigation
 * @param {Child} account
 * @param {Child} content
 */
function show(navigation, account, content) {
  update(header, [
    h(
      "strong",
      { class: "row" },
      h("img", { src: "console/icon.svg", alt: "", width: 24 }),
      h("span", { class: "brand" }, "Highwater"),
      cluster && h("span", { class: "badge cluster", title: "Cluster" }, cluster),
    ),
    navigation,
    h("div", { class: "row" }, account, button("Theme", switchTheme)),
  ]);
  main.replaceChildren(...nodes(content));
  main.focus({ preventScroll: true });
  document.title = [main.querySelector("h1")?.textContent, cluster, "Highwater"]
    .filter(Boolean)
    .join(" · ");
}

async function navigate() {
  takeTokenFromUrl();
  current.abort();
  current = new AbortController();
  const { signal } = current;
  for (const open of document.querySelectorAll("dialog")) open.close();
  main.replaceChildren(h("p", { class: "muted", "aria-busy": "true" }, "Loading…"));
  try {
    const session = await get("session");
    if (signal.aborted) return;
    cluster = session.cluster;
    const view = new View(session, signal);
    const account = [
      !session.may_change &&
        h("span", { class: "badge muted", title: `Because ${session.restriction}.` }, "read-only"),
      session.needs_token && button("Enter token", askForToken),
      muted(session.user ?? `Node ${session.node}`),
      session.user && button("Log out", logOut),
    ];
    show(
      tabs("Sections", SECTIONS, view.path.split("/")[0]),
      account,
      Object.hasOwn(PAGES, view.path) ? PAGES[view.path](view) : h("h1", {}, "There is no such page"),
    );
  } catch (error) {
    if (signal.aborted) return;
    if (error instanceof ApiError) cluster = error.about.cluster || cluster;
    show(
      null,
      null,
      error instanceof ApiError && error.status === 401
        ? loginPage(Boolean(error.about.sso))
        : [h("h1", {}, "The console is unavailable"), failure(error), button("Try again", navigate)],
    );
  }
}

root.dataset.theme = localStorage.getItem("theme") ?? "";
document.body.append(header, main, toasts);
addEventListener("hashchange", navigate);
addEventListener("session", navigate);
finishSingleSignOn().then(navigate);
