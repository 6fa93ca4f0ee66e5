// The entry point: routing, the page header, job actions and keyboard shortcuts.

import { JobActions } from "./actions.js";
import { formatAddress, parseAddress, setOptions, takeToken } from "./address.js";
import { Api } from "./api.js";
import { RunsView } from "./audit/runs.js";
import { TimelineView } from "./audit/timeline.js";
import { updateBanners } from "./banners.js";
import { ClusterView, describeRole } from "./cluster.js";
import { closeDialogs, showKeys } from "./dialogs.js";
import { h, renderIcon, setChildren, setText, updateChildren } from "./dom.js";
import { Drawer } from "./drawer.js";
import { formatClock, getLocalZone, isUtc, now, useUtc } from "./format.js";
import { IncidentReader } from "./incidents/reader.js";
import { IncidentsView } from "./incidents/view.js";
import { Model } from "./model.js";
import { PlanningView } from "./planning.js";
import { askToken, renderObstacle, showProxyUser } from "./sign-in.js";
import { JobsView } from "./table.js";
import { TagMenu } from "./tags.js";

const THEMES = ["auto", "light", "dark"];
const VIEW_KEYS = { j: "jobs", i: "incidents", t: "timeline", r: "runs", c: "cluster", f: "fleet", s: "schedule" };
const JOB_KEYS = { r: "run", c: "cancel", p: "togglePause" };
const COMMANDS = [
  ...["run", "rerun", "rerunListed", "confirmListed", "repair", "dismiss", "dismissIncident", "confirm"],
  ...["cancel", "pause", "resume", "mute", "unmute"],
];
const ZONE_KEY = "cronstable-zone";
const getElement = (id) => document.getElementById(id);

const api = new Api();
const model = new Model(api);
const commands = new JobActions(model, api);
const incidents = new IncidentReader(model, api);
const tagMenu = new TagMenu(model, chooseTag);
const actions = {
  ...Object.fromEntries(COMMANDS.map((name) => [name, (...args) => commands.do(name, ...args)])),
  togglePause: (name) => commands.do(model.jobs.get(name)?.paused ? "resume" : "pause", name),
  handleKey: handleJobKey,
  navigate,
  close: () => navigate(current),
  show,
  signIn: () => promptForToken(),
  chooseTag,
  tagMenu: tagMenu.element,
  getOpenJob: () => drawer.name,
};
const views = {
  jobs: new JobsView(model, incidents, actions),
  incidents: new IncidentsView(model, incidents, actions),
  timeline: new TimelineView(model, api, actions),
  runs: new RunsView(model, api, actions),
  cluster: new ClusterView(model, api, actions),
  schedule: new PlanningView(api, actions),
};
const drawer = new Drawer(getElement("drawer"), model, api, { ...actions });
let current = null;
let afterGKey = false;
let asking = false;
let hasDeclinedSignIn = false;

// -- routing: #/jobs, #/cluster, #/jobs/job/NAME/TAB, #/jobs/job/NAME/log/RUN, #/jobs/job/NAME/why/UNIX_SECONDS --

function navigate(view, job = null, tab = null, run = null) {
  const pieces = job === null ? [view] : [view, "job", job, tab ?? "log", ...(run === null ? [] : [run])];
  const hash = formatAddress(`#/${pieces.map(encodeURIComponent).join("/")}`);
  if (location.hash !== hash) history.pushState(null, "", hash);
  route();
}

function show(name, tab, run = null) {
  navigate(current, name, tab, run);
}

function chooseTag(tag) {
  setOptions({ tag });
  route();
}

function route() {
  if (signInByLink()) return location.reload(); // a link was pasted into the open page
  const { path, options } = parseAddress();
  const [, place, , job, tab, run] = path.split("/");
  const name = place === "fleet" ? "cluster" : place; // the table of jobs by nodes is a part of that view
  applyZone((options.get("zone") ?? localStorage.getItem(ZONE_KEY)) !== "local");
  views.jobs.applyOptions(options);
  model.chooseTag(options.get("tag") ?? "");
  if (!model.isOpen) return showObstacle();
  const view = Object.hasOwn(views, name) ? name : "jobs";
  if (view !== current) {
    current = view;
    model.showsHandover = view === "cluster";
    setChildren(getElement("main"), views[view].open());
    for (const link of getElement("views").children) {
      link.setAttribute("aria-current", link.dataset.view === view ? "page" : "false");
    }
  }
  views[view].refresh("address");
  if (job) drawer.open(decode(job), tab, run ? decode(run) : null);
  else drawer.close();
  views.jobs.refresh("jobs");
  drawViewLinks();
  updateTitle();
}

/** Replace the view with the reason why it cannot be shown. */
function showObstacle() {
  current = null;
  drawer.close();
  const content = renderObstacle(model, actions.signIn);
  updateChildren(getElement("main"), [content]);
}

function applyZone(utc) {
  if (utc === isUtc()) return;
  useUtc(utc);
  drawClock();
  drawBanners();
  for (const element of document.querySelectorAll("[data-due]")) delete element.dataset.due;
  drawer.refreshTimes();
  views[current]?.refresh("zone");
}

function decode(piece) {
  try {
    return decodeURIComponent(piece);
  } catch {
    return piece;
  }
}

// -- header and banners --

function drawNodeName() {
  const { summary, isBalanced } = model;
  setText(getElement("node"), summary && !isBalanced ? summary.node_name : "");
  getElement("node").title = summary ? `cronstable ${summary.version}` : "";
}

/** Name the leader, or the trouble with it. Only the Cluster view names a role that is `usual` for its set-up. */
function drawRole() {
  const { text, tone, icon, usual } = describeRole(model);
  getElement("lead").hidden = usual || !text || model.isSignedOut;
  getElement("lead").className = `lead ${tone}`;
  updateChildren(getElement("lead"), [renderIcon(icon), h("span", {}, text)]);
}

/** Hide the links to the views that have nothing in them. Their addresses still work. */
function drawViewLinks() {
  const isEmpty = { incidents: !model.incidents.length, cluster: !model.cluster?.enabled && model.members.length < 2 };
  for (const link of getElement("views").children) {
    link.hidden = isEmpty[link.dataset.view] && link.dataset.view !== current;
  }
}

function drawBanners() {
  updateBanners(getElement("banners"), model);
  document.body.classList.toggle("lost", !model.contact.ok);
}

function describeConnection({ ok, streaming }) {
  if (!ok) return ["no contact", "bad", "the node does not answer"];
  if (streaming) return ["live", "good", "changes appear immediately"];
  return ["polling", "warn", "the event stream is unavailable, so the node is polled every few seconds"];
}

function drawConnection() {
  const [text, tone, title] = describeConnection(model.contact);
  const link = getElement("link");
  link.className = `link ${tone}`;
  link.title = title;
  link.hidden = model.isSignedOut || !model.rights.mayView;
  if (link.textContent !== text) setChildren(link, h("span", { class: "dot", "aria-hidden": "true" }), text);
}

function updateTitle() {
  const toRepair = model.countToRepair();
  setText(getElement("incident-count"), model.version ? String(toRepair) : "");
  getElement("incident-count").classList.toggle("bad", toRepair > 0);
  const title = [drawer.name, model.summary?.node_name, "cronstable"].filter(Boolean).join(" · ");
  document.title = toRepair ? `(${toRepair} to repair) ${title}` : title;
  drawFavicon(toRepair);
}

/** Show a green clock, or the number of things to repair on red. Without contact, the icon is grey. */
function drawFavicon(toRepair) {
  const colour = toRepair ? "%23c4320a" : "%230b7a5b";
  const font = 'font-size="10" font-family="sans-serif" font-weight="bold"';
  const count = `<text x="8" y="12" ${font} text-anchor="middle" fill="white">${Math.min(toRepair, 99)}</text>`;
  const hands = '<path d="M8 4v4.4l2.8 1.8" fill="none" stroke="white" stroke-width="1.8" stroke-linecap="round"/>';
  const disc = `<circle cx="8" cy="8" r="8" fill="${model.contact.ok ? colour : "%23888"}"/>`;
  const shapes = disc + (toRepair ? count : hands);
  const href = `data:image/svg+xml,<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16">${shapes}</svg>`;
  const favicon = document.querySelector("link[rel=icon]");
  if (favicon.href !== href) favicon.setAttribute("href", href);
}

function drawClock() {
  setText(getElement("zone"), `${formatClock(now())} ${isUtc() ? "UTC" : getLocalZone()}`);
}

function applyTheme(next = localStorage.getItem("cronstable-theme") ?? "auto") {
  const known = THEMES.includes(next) ? next : "auto";
  localStorage.setItem("cronstable-theme", known);
  document.documentElement.dataset.theme = known;
  setChildren(getElement("theme"), renderIcon({ auto: "auto", light: "sun", dark: "moon" }[known]));
  const label = `Colours: ${known === "auto" ? "system default" : known}`;
  getElement("theme").setAttribute("aria-label", label);
  getElement("theme").title = label;
}

function drawAccess() {
  const { rights, locked } = model;
  const isSignedIn = !locked && rights.caller?.authenticated;
  const lacksRights = rights.maySignIn && !rights.caller.allScopes;
  const isNeeded = rights.caller ? rights.caller.authenticated || lacksRights : api.token !== null;
  getElement("access").hidden = !isNeeded;
  setText(getElement("access"), isSignedIn ? rights.name : "sign in");
  getElement("access").title = isSignedIn ? `Signed in as ${rights.name}. ${rights.describe()}` : "enter a token";
  getElement("limit").hidden = !isSignedIn || rights.limit === null;
  setText(getElement("limit"), isSignedIn && rights.limit ? `only ${rights.limit}` : "");
  getElement("limit").title = getElement("limit").textContent;
  getElement("views").hidden = !model.isOpen;
}

/** Say why the node asks for a token, or return null on a first visit. */
function describeRefusal() {
  if (api.isTokenUntried) return "That token was not accepted.";
  const wasSignedIn = api.token !== null || model.rights.caller?.authenticated;
  return wasSignedIn ? "You are signed out, because your token is not accepted." : null;
}

async function promptForToken(refusal = null) {
  if (asking) return;
  const rights = !model.locked && model.rights.caller?.authenticated ? model.rights : null;
  if (rights && api.token === null) return showProxyUser(rights);
  asking = true;
  const kept = { hasToken: api.token !== null, isRemembered: api.isRemembered };
  const answer = await askToken(location.host, { refusal, rights, ...kept });
  asking = false;
  hasDeclinedSignIn = !answer;
  if (!answer && refusal) await model.start(); // The node may show something without a token.
  if (!answer) return;
  if (answer === "sign out") api.forgetToken();
  else api.keepToken(answer.token, answer.remember);
  // A reload drops all that the last token has shown.
  if (answer === "sign out" || model.rights.caller || model.version) location.reload();
  else await model.start();
}

/** Keep the token of a sign-in link, and return true if the address had one. */
function signInByLink() {
  const token = takeToken();
  if (token) api.keepToken(token, api.isRemembered && token === api.token);
  return token !== null;
}

// -- event listeners --

model.addEventListener("change", ({ detail: { change, payload } }) => {
  if (change === "locked") {
    const refusal = describeRefusal();
    api.forgetToken();
    if (!asking) closeDialogs();
    setChildren(getElement("toasts"));
    setText(getElement("announcement"), "");
    if (refusal || !hasDeclinedSignIn) promptForToken(refusal);
  }
  if (change === "caller" && model.rights.caller) api.noteTokenWorks();
  if (change === "acted") {
    drawer.refreshActions();
    return;
  }
  if (change === "event") {
    drawer.handleEvent(payload);
    return;
  }
  if (change === "moved") setText(getElement("announcement"), payload);
  if (!model.isOpen || current === null) route();
  drawNodeName();
  drawRole();
  drawViewLinks();
  drawBanners();
  drawConnection();
  drawAccess();
  updateTitle();
  if (change === "jobs" || change === "set") tagMenu.refresh();
  drawer.refresh();
  views[current]?.refresh(change);
  if (change === "summary" && current === "jobs" && !model.jobs.size) views.jobs.refresh("set");
});

/** Act on a job if `key` stands for an action, and return true then. */
function handleJobKey(name, key) {
  if (!Object.hasOwn(JOB_KEYS, key) || !model.jobs.has(name)) return false;
  actions[JOB_KEYS[key]](name);
  return true;
}

document.addEventListener("keydown", (event) => {
  const typing = event.target.closest("input, select, textarea, dialog");
  const ownsEscape = typing && event.target.type !== "checkbox";
  if (event.key === "Escape" && !ownsEscape && drawer.name !== null) navigate(current);
  if (event.ctrlKey || event.metaKey || event.altKey || (typing && event.target.type !== "checkbox")) return;
  if (afterGKey) {
    afterGKey = false;
    const view = VIEW_KEYS[event.key];
    if (view) navigate(view);
    event.preventDefault();
  } else if (event.key === "g") {
    afterGKey = true;
    setTimeout(() => {
      afterGKey = false;
    }, 1500);
  } else if (event.key === "?") {
    showKeys(model.rights);
  } else if ((getElement("drawer").contains(event.target) ? drawer : views[current])?.handleKey?.(event)) {
    event.preventDefault();
  }
});

api.addEventListener("token", () => location.reload());
window.addEventListener("popstate", route);
window.addEventListener("hashchange", route);
document.addEventListener("visibilitychange", () => (document.hidden ? model.sleep() : model.wake()));

for (const [name, view] of Object.entries(views)) {
  const click = (event) => {
    event.preventDefault();
    navigate(name);
  };
  getElement("views").append(h("a", { href: `#/${name}`, data: { view: name }, on: { click } }, view.title));
}
document.querySelector("[data-view=incidents]").append(" ", h("b", { id: "incident-count", class: "tag" }));
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault(); // the fragment would replace the route
  getElement("main").focus();
});
setChildren(getElement("help"), renderIcon("help"));
getElement("help").setAttribute("aria-label", "Keys");
getElement("help").title = "Keys (?)";
getElement("help").addEventListener("click", () => showKeys(model.rights));
getElement("zone").title = "switch between UTC and local time";
getElement("zone").addEventListener("click", () => {
  localStorage.setItem(ZONE_KEY, isUtc() ? "local" : "utc");
  setOptions({ zone: isUtc() ? "local" : null });
  route();
});
getElement("theme").addEventListener("click", () =>
  applyTheme(THEMES[(THEMES.indexOf(document.documentElement.dataset.theme) + 1) % THEMES.length]),
);
getElement("access").addEventListener("click", actions.signIn);

applyTheme();
drawClock();
drawConnection();
setInterval(() => {
  drawClock();
  model.tick();
  drawer.tick();
  views[current]?.tick?.();
}, 1000);
signInByLink();
route();
model.start();
