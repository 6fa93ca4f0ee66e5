// The cards of the incidents and of their groups. It keeps which ones are open or selected.

import { h, renderButton, setChildren, updateChildren, updateTree } from "../dom.js";
import { Selection } from "../selection.js";
import { renderBody, renderErrorLine, renderSubject } from "./card.js";
import { groupIncidents } from "./facts.js";

const PHONE = "(max-width: 40rem)";
const MAX_ALWAYS_OPEN = 3; // with more incidents, the cards in a group or on a phone begin closed

export class IncidentList {
  #model;
  #actions;
  #selection;
  #incidents = [];
  #limit = 0;
  #hovered = false;
  #isOpen = new Map(); // the user's choices by job name
  #cards = new Map(); // by job name
  #groups = new Map(); // by the name of the first job

  constructor(model, actions) {
    this.#model = model;
    this.#actions = actions;
    const track = ({ type }) => {
      this.#hovered = type === "pointerenter";
    };
    this.element = h("ol", { class: "decisions incidents", on: { pointerenter: track, pointerleave: track } });
    const buttons = [
      ["again", "Rerun…", (...names) => this.#actions.rerunListed(names)],
      ["ok", "Confirm…", (...names) => this.#actions.confirmListed(names)],
    ];
    this.#selection = new Selection(buttons, () => this.#drawCards());
    this.bar = this.#selection.bar;
    // Without names, the node repairs all jobs, also those that the chosen tag hides.
    const listAll = () => (model.tag ? listNames(model.listTagged().filter((job) => job.to_repair)) : []);
    this.confirmAll = renderButton("ok", "Confirm all…", () => actions.confirmListed(listAll()), { hidden: true });
    this.rerunAll = renderButton("again", "Rerun all…", () => actions.rerunListed(listAll()), { hidden: true });
  }

  /** True while the pointer or the focus is in the list. */
  get isInUse() {
    return this.#hovered || this.element.contains(document.activeElement);
  }

  /** Show the first `limit` incidents. */
  draw(incidents, limit) {
    [this.#incidents, this.#limit] = [incidents, limit];
    this.rerunAll.hidden = !this.#canRerunTogether(incidents);
    this.confirmAll.hidden = !this.#canConfirmTogether(incidents);
    this.#selection.limitTo(listNames(incidents.slice(0, limit)));
    this.#drawCards();
  }

  focus(name) {
    this.#cards.get(name)?.querySelector(".name").focus();
  }

  #canRerunTogether(incidents) {
    const own = incidents.filter(({ job }) => !job.next_repair || this.#model.mayRepair(job.next_repair));
    return this.#model.rights.mayControl && own.reduce((sum, { job }) => sum + (job.to_repair ?? 0), 0) > 1;
  }

  #canConfirmTogether(incidents) {
    const doubts = incidents.flatMap(({ job }) => job.may_have_run ?? []);
    return this.#model.rights.mayControl && doubts.reduce((sum, { count }) => sum + count, 0) > 1;
  }

  #drawCards() {
    const focused = document.activeElement;
    const groups = groupIncidents(this.#incidents.slice(0, this.#limit));
    const drawMembers = (group) => group.map((each) => [each.name, this.#drawCard(each, group.length > 1)]);
    this.#cards = new Map(groups.flatMap(drawMembers));
    const shared = groups.filter((group) => group.length > 1);
    this.#groups = new Map(shared.map((group) => [group[0].name, this.#drawGroup(group)]));
    const items = groups.map(([{ name }]) => this.#groups.get(name) ?? this.#cards.get(name));
    arrange(this.element, items);
    if (focused !== document.activeElement) focused.focus({ preventScroll: true });
  }

  #drawGroup(members) {
    const [names, { cause, output }] = [listNames(members), members[0]];
    const group = this.#groups.get(names[0]) ?? h("li", { class: "bad group" }, h("header"), h("ol"));
    const look = { class: "primary", data: { key: JSON.stringify(names) } };
    const lines = [
      h("h2", {}, `${names.length} jobs: ${cause}`),
      this.#canRerunTogether(members) &&
        renderButton("again", "Rerun these…", () => this.#actions.rerunListed(names), look),
      output?.error && renderErrorLine(output),
    ];
    updateTree(group.firstChild, lines.filter(Boolean));
    const cards = names.map((name) => this.#cards.get(name));
    arrange(group.lastChild, cards);
    return group;
  }

  /** Update a card line by line, so that a countdown does not replace a button or selected text. */
  #drawCard(incident, isGrouped) {
    const { name, output } = incident;
    const card = this.#cards.get(name) ?? h("li", { class: "bad", data: { name } });
    const beginsOpen = this.#incidents.length <= MAX_ALWAYS_OPEN || !(isGrouped || matchMedia(PHONE).matches);
    const isOpen = this.#isOpen.get(name) ?? beginsOpen;
    const toggle = () => {
      this.#isOpen.set(name, !isOpen);
      this.#drawCards();
    };
    const head = h(
      "div",
      { class: "incident-head" },
      !this.rerunAll.hidden && this.#renderCheckbox(name),
      renderSubject(incident, this.#actions, { isGrouped, isOpen }),
      renderButton("forward", `Details of ${name}`, toggle, {
        iconOnly: true,
        quiet: true,
        "aria-expanded": `${isOpen}`,
      }),
    );
    const preview = !isGrouped && output?.error && renderErrorLine(output);
    const body = isOpen ? renderBody(incident, this.#model, this.#actions) : [preview];
    updateChildren(card, [head, ...body].filter(Boolean));
    card.classList.toggle("closed", !isOpen);
    for (const box of card.querySelectorAll("input")) box.checked = this.#selection.has(name);
    return card;
  }

  #renderCheckbox(name) {
    const change = () => this.#selection.toggle(name);
    return h("label", {}, h("input", { type: "checkbox", "aria-label": `Select ${name}`, on: { change } }));
  }
}

function listNames(incidents) {
  return incidents.map(({ name }) => name);
}

/** Give `parent` these children, and touch nothing if it has them. */
function arrange(parent, children) {
  const old = parent.children;
  if (old.length !== children.length || children.some((child, index) => child !== old[index]))
    setChildren(parent, children);
}
