// The frame around the pages: sign-in, navigation, and the state of the connection.

import { ApiError, apiEvents, call, probeServer, sleep, token } from "./api.js";
import { h, patch } from "./dom.js";
import { addressPath, Page } from "./page.js";
import { addClusterPage, CREATE_TOKENS } from "./pages/add-cluster.js";
import { clusterPage } from "./pages/cluster.js";
import { fleetPage, LIST_CLUSTERS } from "./pages/fleet.js";
import { hostedPage } from "./pages/hosted.js";
import { hostedListPage, LIST_HOSTED } from "./pages/hosted-list.js";
import { overviewPage } from "./pages/overview.js";
import { signInPage } from "./pages/sign-in.js";
import { stopNotices } from "./pages/stop.js";
import { SIMULATE } from "./pages/survivability.js";
import { LIST_UPGRADES, upgradesPage } from "./pages/upgrades.js";
import { whatIfPage } from "./pages/what-if.js";
import { workloadPage } from "./pages/workload.js";
import { workloadsPage } from "./pages/workloads.js";
import { completeSignIn, dropToken, signOut } from "./session.js";
import { address, heading, notice, pending } from "./widgets.js";

/** @typedef {import("./page.js").View} View */
/** @typedef {{path: string, title: string, needs?: import("./page.js").Access, open: (page: Page, ...rest: string[]) => View}} Section */

/** @type {Section[]} */
const SECTIONS = [
  { path: "overview", title: "Overview", open: overviewPage },
  { path: "clusters", title: "Fleet", needs: LIST_CLUSTERS, open: (page, name) => (name ? clusterPage(page, name) : fleetPage(page)) },
  { path: "workloads", title: "Workloads", open: (page, scope, name) => (scope && name ? workloadPage(page, scope, name) : workloadsPage(page, scope)) },
  { path: "hosted", title: "Hosted clusters", needs: LIST_HOSTED, open: (page, name) => (name ? hostedPage(page, name) : hostedListPage(page)) },
  { path: "upgrades", title: "Upgrades", needs: LIST_UPGRADES, open: upgradesPage },
  { path: "what-if", title: "What if", needs: SIMULATE, open: whatIfPage },
  { path: "add-cluster", title: "Add a cluster", needs: CREATE_TOKENS, open: addClusterPage },
];
/** The shortest time between two renderings that follow from watch events. */
const CALM_MILLISECONDS = 200;
const PROBE_MILLISECONDS = 5000;

const root = /** @type {HTMLElement} */ (document.getElementById("app"));
/** The signed-in user's state that outlives a page. @type {Page | undefined} */
let frame;
/** @type {{page?: Page, section?: Section, view: View}} */
let current = { view: () => pending(undefined, "Evenkeel") };
let isConnected = true;
let timer = 0;
let animationFrame = 0;

/** @param {boolean} [isUrgent] */
function update(isUrgent) {
  if (isUrgent) animationFrame ||= requestAnimationFrame(render);
  else timer ||= setTimeout(render, CALM_MILLISECONDS);
}

function render() {
  clearTimeout(timer);
  cancelAnimationFrame(animationFrame);
  timer = animationFrame = 0;
  if (frame && !current.page && frame.can(LIST_CLUSTERS) !== undefined) navigate();
  const { page, view } = current;
  const isStale = !isConnected || page?.isStale === true || frame?.isStale === true;
  const outcome = page?.outcome && notice(page.outcome.tone, [page.outcome.text, h("button.quiet", { type: "button", onclick: () => page.dismiss() }, "Dismiss")]);
  const hadFocus = root.querySelector("main")?.contains(document.activeElement);
  patch(root, [
    header(),
    h("div.banner", { role: "alert" }, isStale && notice("warn", "Disconnected. This page may be out of date, and reconnects by itself.")),
    h("aside.stops", { "aria-label": "Stops" }, frame && stopNotices(frame)),
    h("main", { key: addressPath(), tabindex: "-1", "data-stale": isStale }, contentOf(view)),
    h("div.outcome", { role: "status" }, outcome),
  ]);
  // A button may go with the state that it was for, and the keyboard would then start over at the top.
  if (hadFocus && document.activeElement === document.body) root.querySelector("main")?.focus({ preventScroll: true });
}

/** A view that fails must not leave its last state on the screen. @param {View} view */
function contentOf(view) {
  try {
    return view();
  } catch (error) {
    reportError(error);
    return notice("bad", `This page failed to render: ${error}`);
  }
}

async function leave() {
  try {
    await signOut();
    showSignIn("You are signed out.");
  } catch (error) {
    if (current.page) current.page.outcome = { tone: "bad", text: `${ApiError.from(error).message} You are still signed in. Try again when it answers.` };
    update(true);
  }
}

function header() {
  const item = (/** @type {Section} */ section) =>
    h("a", { href: address([section.path]), key: section.path, "aria-current": section === current.section && "page" }, section.title);
  const offered = SECTIONS.filter(({ needs }) => frame && (!needs || frame.can(needs)));
  return h(
    "header",
    h("a.brand", { href: "#/" }, h("img", { src: "/ui/icon.svg", alt: "" }), "Evenkeel"),
    frame && h("nav", { "aria-label": "Main" }, offered.map(item)),
    frame && h("div.user", h("span", frame.user.name), h("button.quiet", { type: "button", onclick: leave }, "Sign out")),
  );
}

/** Returns the parts of the address, or `undefined` if it is malformed. */
function route() {
  try {
    const parts = addressPath().split("/").slice(1).filter(Boolean).map(decodeURIComponent);
    return parts.some((part) => /^\.+$/.test(part)) ? undefined : parts;
  } catch {
    return undefined;
  }
}

function navigate() {
  if (!frame) return;
  const [path = "overview", ...rest] = route() ?? [""];
  const section = SECTIONS.find((section) => section.path === path);
  const page = new Page(frame.user, update);
  current.page?.close();
  current = { page, section, view: section?.open(page, ...rest) ?? (() => heading("There is no such page")) };
  document.title = [rest.at(-1), section?.title, "Evenkeel"].filter(Boolean).join(" · ");
}

/** @param {Page | undefined} next @param {View} view */
function replaceFrame(next, view) {
  frame?.close();
  current.page?.close();
  [frame, current, document.title] = [next, { view }, "Evenkeel"];
  render();
}

/** @param {string} [message] @param {boolean} [isRenewal] */
function showSignIn(message, isRenewal = false) {
  replaceFrame(undefined, signInPage(update, message, isRenewal));
}

async function start() {
  const failure = await completeSignIn().catch(ApiError.from);
  if (!token.get()) return showSignIn(failure?.message);
  while (token.get()) {
    /** @type {User | ApiError} */
    const user = await call("/ui/api/session").catch(ApiError.from);
    if (!(user instanceof ApiError)) {
      replaceFrame(new Page(user, update), () => pending(undefined, "your permissions"));
      navigateAfter(failure);
      return;
    }
    if (user.code === 401) return;
    replaceFrame(undefined, () => pending(user, "your session"));
    await sleep(PROBE_MILLISECONDS);
  }
}

/** Says that a sign-in failed, so that nobody takes the earlier session for the new one. @param {ApiError | void} failure */
function navigateAfter(failure) {
  if (!failure) return;
  navigate();
  if (current.page) current.page.outcome = { tone: "warn", text: `${failure.message} Your earlier session continues.` };
}

/** A watch cannot tell a quiet server from a dead connection, so the server is probed. This also keeps the ages current. */
async function probe() {
  for (;;) {
    if (!document.hidden) {
      const state = await probeServer();
      isConnected = state === "ready";
      if (state === "unreachable") current.page?.restartWatches();
      update();
    }
    await sleep(PROBE_MILLISECONDS);
  }
}

apiEvents.addEventListener("unauthorized", () => showSignIn("Your session has ended.", dropToken()));
// Another tab has signed in or out.
addEventListener("storage", (event) => event.key === "evenkeel.token" && void start());
addEventListener("hashchange", () => {
  if (location.hash.startsWith("#code=")) return void start();
  navigate();
  render();
  scrollTo(0, 0);
  root.querySelector("main")?.focus({ preventScroll: true });
});
render();
void start();
void probe();
