// The banners above each view. The node lists its troubles, and the page adds only those of its own connection.

import { renderNodeLink } from "./address.js";
import { h, renderButton, renderIcon, renderMessage } from "./dom.js";
import { capitalize, formatAge, renderTime, renderTimedMessage } from "./format.js";

/** Update the banners in `list`. Unchanged ones stay, so that screen readers do not repeat them. */
export function updateBanners(list, model) {
  const wanted = collectBanners(model);
  for (const banner of [...list.children]) if (!wanted.has(banner.dataset.key)) banner.remove();
  [...wanted].forEach(([key, { tone = "bad", icon = "warn", body }], index) => {
    const content = h("article", { class: "content" }, body);
    let banner = [...list.children].find((element) => element.dataset.key === key);
    if (!banner) {
      banner = h("div", { role: "alert", data: { key } }, renderIcon(icon), content);
      list.insertBefore(banner, list.children[index] ?? null);
    } else if (!banner.lastChild.isEqualNode(content)) banner.lastChild.replaceWith(content);
    banner.className = `banner ${tone}`;
  });
}

/** Return the banners that apply now, by key. Each has a `body`, and may have its own `tone` and `icon`. */
function collectBanners(model) {
  const { summary, contact, rights } = model;
  const banners = new Map();
  if (contact.isDenied) banners.set("contact", { body: renderDenial(model) });
  else if (!contact.ok && !model.locked) banners.set("contact", { icon: "failed", body: renderLostContact(model) });
  if (model.locked || !contact.ok) return banners; // what the page knows of the nodes is out of date
  for (const { reason, severity, message } of summary?.troubles ?? []) {
    if (severity === "note") continue; // the Cluster view has it
    const beginsWithNode = model.members.some(({ node }) => message.startsWith(node)); // a name keeps its case
    const body = renderTimedMessage(beginsWithNode ? message : capitalize(message));
    banners.set(reason, { tone: severity === "warning" ? "warn" : "bad", body });
  }
  if (summary?.reload?.ok === false) banners.set("reload", { body: renderReloadError(summary.reload) });
  if (rights.seesOnlyState) {
    const heading = h("b", {}, "Commands, output and buttons are hidden. ");
    const body = renderMessage(heading, `${capitalize(rights.caller.refusal.error)}.`);
    banners.set("rights", { tone: "warn", body });
  }
  return banners;
}

function renderLostContact({ summary, contact, members }) {
  const others = members.filter((member) => !member.self && member.address);
  return [
    `No contact with ${summary?.node_name ?? "the node"} since `,
    renderTime(contact.since),
    `: ${contact.reason}. Retrying. The grey data is from that time.`,
    others.length
      ? h(
          "p",
          { class: "facts" },
          "Other nodes:",
          others.map((to) => renderNodeLink(to, to.node)),
        )
      : null,
  ];
}

function renderDenial({ version, contact: { reason, since } }) {
  return [
    h("b", {}, `${capitalize(reason)}. `),
    version > 0 && ["The grey data was fetched at ", renderTime(since), ". "],
    renderButton(null, "Reload and sign in", () => location.reload()),
  ];
}

function renderReloadError(reload) {
  if (reload.faults) {
    const errors = renderMessage(reload.faults);
    return [h("b", {}, "Only a part of the configuration can be used."), " The other jobs run.", h("pre", {}, errors)];
  }
  return [
    h("b", {}, "The configuration could not be reloaded"),
    [" (", renderTime(reload.at, formatAge(reload.at)), "). "],
    ["The configuration of ", renderTime(reload.last_success), " stays active."],
    h("pre", {}, renderMessage(reload.error)),
  ];
}
