// Starts the page: the login, the navigation, and the view that the address names.

import { cluster, fetchAnswer, isWritable, loadSession, may, reasonOf, session, useLoad } from "./lib/api.js";
import { html, render, useErrorBoundary, useLayoutEffect, useState, visible } from "./lib/html.js";
import { onKey } from "./lib/keys.js";
import { link, route } from "./lib/route.js";
import { closeDialog, Overlays, toast } from "./ui/dialog.js";
import { icon } from "./ui/icons.js";
import { failure } from "./ui/loaded.js";
import { openKeys, openPalette } from "./ui/palette.js";
import { badge, button, empty, heading, notice } from "./ui/parts.js";
import { Access } from "./views/access.js";
import { Brokers } from "./views/brokers.js";
import { Clients, Transactions } from "./views/clients.js";
import { Configuration } from "./views/configuration.js";
import { Connector, Connectors } from "./views/connectors.js";
import { Flow } from "./views/flow.js";
import { Group, Groups } from "./views/groups.js";
import { brand, Login } from "./views/login.js";
import { Overview } from "./views/overview.js";
import { Subject, Subjects } from "./views/schemas.js";
import { Topic, Topics } from "./views/topics.js";

/**
 * @typedef {object} View
 * @property {import("./ui/icons.js").IconName} path
 * @property {string} key What follows `g`.
 * @property {() => unknown} all
 * @property {(props: {name: string}) => unknown} [one]
 * @property {() => boolean} [isOffered]
 */

/** @type {View[]} */
const VIEWS = [
  { path: "overview", key: "o", all: Overview },
  { path: "flow", key: "f", all: Flow },
  { path: "topics", key: "t", all: Topics, one: Topic },
  { path: "groups", key: "g", all: Groups, one: Group },
  { path: "clients", key: "c", all: Clients, isOffered: () => may("describe") },
  { path: "transactions", key: "x", all: Transactions },
  { path: "schemas", key: "s", all: Subjects, one: Subject, isOffered: () => Boolean(session.get()?.registry) },
  {
    path: "connectors",
    key: "e",
    all: Connectors,
    one: Connector,
    isOffered: () => Boolean(cluster.get()?.has_connect),
  },
  { path: "brokers", key: "b", all: Brokers },
  { path: "configuration", key: "n", all: Configuration, isOffered: () => may("describe_configs") },
  { path: "access", key: "a", all: Access, isOffered: () => may("describe") },
];
const THEMES = ["system", "dark", "light"];

const capitalized = (text = "") => text.charAt(0).toUpperCase() + text.slice(1);

/** A browser that blocks cookies also refuses this. */
function storage() {
  try {
    return localStorage;
  } catch {
    return null;
  }
}

function Theme() {
  const [theme, setTheme] = useState(storage()?.getItem("ottla.theme") ?? "system");
  useLayoutEffect(() => {
    document.documentElement.dataset.theme = theme;
    storage()?.setItem("ottla.theme", theme);
  }, [theme]);
  const next = () => setTheme(THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length]);
  return html`
    <button class="plain" data-key="T" data-label="Change the theme" onClick=${next}>
      ${icon("theme")}${capitalized(theme)} theme
    </button>`;
}

async function logOut() {
  await fetchAnswer("DELETE", "api/session");
  // The next user must find no name of this one.
  history.replaceState(null, "", location.pathname);
  location.reload();
}

/** @param {View | undefined} open */
function sideBar(open) {
  const { user, login_required: isClosed, can_log_out: canLogOut } = session.get() ?? {};
  const links = VIEWS.filter((view) => view.isOffered?.() ?? true).map(
    (view) => html`
    <a href=${link([view.path])} data-key="g ${view.key}" aria-current=${view === open ? "page" : null}>
      ${icon(view.path)}${capitalized(view.path)}
    </a>`,
  );
  return html`
    <header class="side">
      ${brand()}
      <button class="jump" data-key="Ctrl K" data-label="Go to anything" onClick=${openPalette}>
        ${icon("search")}Go to<kbd aria-hidden="true">Ctrl K</kbd>
      </button>
      <nav aria-label="Views">${links}</nav>
      <div class="account">
        ${!isWritable() && html`<p title="ottla.console=write allows changes">${badge("Read-only")}</p>`}
        ${(isClosed || cluster.get()?.has_acls) && html`<p>${user}</p>`}
        ${canLogOut && button("Log out", logOut, { look: "plain" })}
        <button class="plain" data-key="?" onClick=${openKeys}>${icon("keys")}Keys</button>
        <${Theme} />
      </div>
    </header>`;
}

/** @param {{view?: View, name?: string}} props */
function Main({ view, name }) {
  const [error] = useErrorBoundary(reportError);
  useLayoutEffect(() => {
    document.title = `${visible(name || capitalized(view?.path ?? "not found"))} · Ottla`;
    document.querySelector("main")?.focus({ preventScroll: true });
    // On a narrow screen, the navigation scrolls sideways.
    const current = document.querySelector(".side [aria-current]");
    current?.parentElement?.scrollBy(current.getBoundingClientRect().left - innerWidth / 3, 0);
    scrollTo(0, 0);
  }, []);
  const content = view
    ? html`<${(name && view.one) || view.all} name=${name} />`
    : [heading("Not found"), empty("The console has no view with this address.")];
  const failed = error && notice("bad", "This view failed. Reload the page.", reasonOf(error));
  return html`<main tabindex="-1">${failed || content}</main>`;
}

function App() {
  const [[path, name], known] = [route.use().path, session.use()];
  const { error } = useLoad(loadSession, [], 0);
  useLayoutEffect(closeDialog, [known?.user]);
  if (!known) return error ? html`<main class="login"><h1>Ottla</h1>${failure(error)}</main>` : null;
  if (!known.user) return html`<${Login} />`;
  const view = VIEWS.find((candidate) => candidate.path === (path || "overview"));
  return html`
    <div class="shell">${sideBar(view)}<${Main} key="${path}/${name}" view=${view} name=${name} /></div>
    <${Overlays} />`;
}

addEventListener("keydown", onKey);
addEventListener("unhandledrejection", (event) => toast(reasonOf(event.reason)));
render(html`<${App} />`, document.body);
