// The page's address: #/VIEW/job/NAME/TAB/RUN, followed by options such as ?filter=failing.

import { h } from "./dom.js";

/** Return the path and the options of the address. */
export function parseAddress() {
  const [path, ...query] = location.hash.split("?");
  return { path: path || "#/jobs", options: new URLSearchParams(query.join("?")) };
}

/** Remove the token from a sign-in link, #token=TOKEN, and return it. Any other address gives null. */
export function takeToken() {
  const [, token] = location.hash.match(/^#token=(.*)/) ?? [];
  if (token === undefined) return null;
  history.replaceState(null, "", formatAddress("#/jobs", new URLSearchParams()));
  // Unlike decodeURIComponent, this accepts a stray percent sign. A plus is no space here.
  return new URLSearchParams(`token=${token.replaceAll("+", "%2B")}`).get("token").trim() || null;
}

/** Return the address of `path`, by default with the current options. */
export function formatAddress(path, options = parseAddress().options) {
  return String(options) ? `${path}?${options}` : path;
}

/** Change options without adding a history entry. An empty value removes its option. */
export function setOptions(changes) {
  const { path, options } = parseAddress();
  for (const [name, value] of Object.entries(changes)) {
    if (value) options.set(name, value);
    else options.delete(name);
  }
  history.replaceState(null, "", formatAddress(path, options));
}

/** Return a link to the current view on another node. */
export function renderNodeLink({ address }, text) {
  return h("a", { href: `${address}/${location.hash}` }, text);
}
