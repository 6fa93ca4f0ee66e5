// Builds DOM elements. API data always becomes text and is never parsed as markup.
// The page's Content-Security-Policy enforces this with trusted types.

const SVG = "http://www.w3.org/2000/svg";
const KEPT_END = 8; // the characters at the end of a name that always show

/** Create an HTML element. `props` holds attributes (null and false are omitted), `on` listeners and `data`. */
export function h(tag, props = {}, ...children) {
  return fill(document.createElement(tag), props, children);
}

/** Create an SVG element, with the same arguments as `h`. */
export function svg(tag, props = {}, ...children) {
  return fill(document.createElementNS(SVG, tag), props, children);
}

function fill(element, props, children) {
  for (const [name, value] of Object.entries(props)) {
    if (value === null || value === undefined || value === false) continue;
    if (name === "on") for (const [event, listener] of Object.entries(value)) element.addEventListener(event, listener);
    else if (name === "data") Object.assign(element.dataset, value);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  element.append(...flatten(children));
  return element;
}

function flatten(children) {
  return children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
}

/** Return the children for a message of the daemon. Its `quoted` parts become code. Elements stay as they are. */
export function renderMessage(...parts) {
  const mark = (text) => text.split(/`([^`\n]+)`/).map((piece, index) => (index % 2 ? h("code", {}, piece) : piece));
  return flatten(parts).map((part) => (typeof part === "string" ? mark(part) : part));
}

/** Replace the children of `element`. */
export function setChildren(element, ...children) {
  element.replaceChildren(...flatten(children));
  return element;
}

/** Set an element's text only if it differs, so that screen readers do not repeat it. */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Replace the children of `parent`. Unchanged ones stay, so that they keep their selection and focus. */
export function updateChildren(parent, children) {
  const listStops = (element) => [...element.querySelectorAll("a, button, input, [tabindex]")];
  children.forEach((child, index) => {
    const old = parent.children[index];
    if (!old) parent.append(child);
    else if (!old.isEqualNode(child)) {
      const focused = listStops(old).indexOf(document.activeElement);
      old.replaceWith(child);
      listStops(child)[focused]?.focus({ preventScroll: true });
    }
  });
  while (parent.children.length > children.length) parent.lastChild.remove();
}

/** Change the nodes below `parent` in place to match `children`, so that a click or the focus survives each tick.
 *
 * An element keeps its listeners, so one with another `data-key` is replaced. */
export function updateTree(parent, children) {
  children.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(child);
    else if (old.isEqualNode(child)) return;
    else if (!old.dataset || old.nodeName !== child.nodeName || old.dataset.key !== child.dataset.key) {
      old.replaceWith(child);
    } else {
      for (const name of old.getAttributeNames()) if (!child.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of child.attributes) {
        if (name === "style")
          old.style.cssText = value; // the page's policy forbids setting that attribute
        else old.setAttribute(name, value);
      }
      updateTree(old, [...child.childNodes]);
    }
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

const ICON_PATHS = {
  ok: "M3 8.5l3.2 3.2L13 4.8",
  failed: "M4 4l8 8M12 4l-8 8",
  running: "M5 3.2l8 4.8-8 4.8z",
  paused: "M5.5 3.5v9M10.5 3.5v9",
  muted: "M3.5 11.5h9L11 9.5V7a3 3 0 0 0-6 0v2.5zM7 13.5h2M2.5 2.5l11 11",
  off: "M3.5 8h9",
  cancelled: "M8 2.5a5.5 5.5 0 100 11 5.5 5.5 0 000-11M4.2 4.2l7.6 7.6",
  blocked: "M3 4l4.5 4L3 12M8.5 4l4.5 4-4.5 4",
  waiting: "M8 2.5a5.5 5.5 0 100 11 5.5 5.5 0 000-11M8 5v3.2l2.2 1.6",
  unknown: "M6 6a2 2 0 113 1.7c-.7.4-1 .8-1 1.6M8 12v.3",
  warn: "M8 2.5l6 11H2zM8 6.5v3.2M8 11.6v.2",
  log: "M3 4h10M3 8h10M3 12h6",
  close: "M4 4l8 8M12 4l-8 8",
  search: "M7 2.8a4.2 4.2 0 100 8.4 4.2 4.2 0 000-8.4M10.2 10.2L13.5 13.5",
  stop: "M4.5 4.5h7v7h-7z",
  star: "M8 2.2l1.8 3.8 4.1.5-3 2.9.8 4.1L8 11.5l-3.7 2 .8-4.1-3-2.9 4.1-.5z",
  sun:
    "M8 5a3 3 0 100 6 3 3 0 000-6M8 1.5v1.6M8 12.9v1.6M1.5 8h1.6M12.9 8h1.6" +
    "M3.4 3.4l1.1 1.1M11.5 11.5l1.1 1.1M3.4 12.6l1.1-1.1M11.5 4.5l1.1-1.1",
  moon: "M13 9.5A5.5 5.5 0 016.5 3a5.5 5.5 0 106.5 6.5z",
  auto: "M8 2.5a5.5 5.5 0 100 11zM8 2.5a5.5 5.5 0 010 11",
  help: "M6 6a2 2 0 113 1.7c-.7.4-1 .8-1 1.6M8 12v.3",
  again: "M13 8a5 5 0 11-1.6-3.7M12 1.8v3H9",
  back: "M10 3.5L5.5 8l4.5 4.5",
  forward: "M6 3.5L10.5 8 6 12.5",
  alert: "M8 3.5v5.5M8 12.2v.3",
  child: "M4 2.5v5.5a1.5 1.5 0 001.5 1.5H12M9.5 7L12 9.5 9.5 12",
  down: "M8 3v8M4.5 7.8L8 11.3l3.5-3.5M3.5 13.5h9",
};

/** Create an icon. Screen readers ignore it, so it needs a label next to it. */
export function renderIcon(name) {
  const solid = name === "running" || name === "stop" ? " solid" : "";
  return svg(
    "svg",
    { class: `icon${solid}`, viewBox: "0 0 16 16", "aria-hidden": "true", focusable: "false" },
    svg("path", { d: ICON_PATHS[name] ?? ICON_PATHS.unknown }),
  );
}

/** Create a button. With `iconOnly`, the label becomes its tooltip and accessible name. */
export function renderButton(icon, text, onClick, { quiet = false, iconOnly = false, ...props } = {}) {
  return h(
    "button",
    {
      type: "button",
      class: `${quiet ? "quiet" : ""}${iconOnly ? " icon-only" : ""}`.trim() || null,
      "aria-label": iconOnly ? text : null,
      title: iconOnly ? text : null,
      ...props,
      on: { click: onClick },
    },
    icon ? renderIcon(icon) : null,
    iconOnly ? null : h("span", {}, text),
  );
}

/** Create a button that looks like a link, for the name of a job or run. */
export function renderLink(text, onClick, props = {}) {
  return h("button", { type: "button", class: "name", ...props, on: { click: onClick } }, text);
}

/** Like `renderLink`, for a job in a row. A long name is cut in the middle, because names often begin alike. */
export function renderJobLink(name, onClick, props = {}) {
  const characters = [...name];
  if (characters.length <= 2 * KEPT_END) return renderLink(name, onClick, props);
  const parts = [characters.slice(0, -KEPT_END), characters.slice(-KEPT_END)];
  const spans = parts.map((part) => h("span", {}, part.join("")));
  return renderLink(spans, onClick, { class: "name split", "aria-label": name, ...props });
}

/** Create grey inline text. */
export function renderDim(...children) {
  return h("span", { class: "dim" }, children);
}

/** Create a grey paragraph. */
export function renderHint(...children) {
  return h("p", { class: "dim" }, children);
}

/** Create text that only screen readers present. */
export function renderHidden(text) {
  return h("span", { class: "visually-hidden" }, text);
}

/** Create a card with a heading. `classes` may hold "wide" and a colour tone. */
export function renderCard(title, classes, ...children) {
  return h("div", { class: `card ${classes}` }, h("h2", {}, title), children);
}

/** Create a definition list from [name, value] pairs. */
export function renderDetails(pairs) {
  const items = pairs.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]);
  return h("dl", { class: "details" }, items);
}

/** Create a table from column headings and <tr> elements. */
export function renderTable(headings, rows, props = {}) {
  const cells = headings.map((text) => h("th", { scope: "col" }, text));
  return h("table", { class: "plain", ...props }, h("thead", {}, h("tr", {}, cells)), h("tbody", {}, rows));
}

/** Wrap wide content, so that it can be scrolled with the keyboard too. */
export function renderScrollRegion(label, content) {
  return h("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": label }, content);
}

/** Let the browser save `text` as a file. */
export function downloadText(filename, type, text) {
  downloadBlob(filename, new Blob([text], { type }));
}

/** Let the browser save a Blob as a file. */
export function downloadBlob(filename, blob) {
  const href = URL.createObjectURL(blob);
  h("a", { href, download: filename }).click();
  setTimeout(() => URL.revokeObjectURL(href), 10_000);
}
