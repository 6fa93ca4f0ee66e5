// The cards of the incidents and of their groups. It keeps which ones are open or selected.

import { nameSome } from "../dialogs.js";
import { h, renderButton, renderDim, setChildren, updateChildren, updateTree } from "../dom.js";
import { renderError } from "../log/errors.js";
import { Selection } from "../selection.js";
import { describeTimes, renderBody, renderErrorLine, renderSubject } from "./card.js";
import { findSharedError, identifyError } from "./facts.js";
import { countInProgress } from "./progress.js";

const PHONE = "(max-width: 40rem)";
const MAX_ALWAYS_OPEN = 3; // with more groups and cards, the cards on a phone begin closed

export class IncidentList {
  #model;
  #actions;
  #selection;
  #lists = []; // the incidents of each group or single card, in their order on screen
  #isRead = false;
  #offered = new Map(); // by a group's key: the names that its button has offered to rerun
  #isOpen = new Map(); // the user's choices by job name
  #cards = new Map(); // by job name
  #groups = new Map(); // by key

  constructor(model, actions) {
    this.#model = model;
    this.#actions = actions;
    this.element = h("ol", { class: "decisions incidents" });
    const buttons = [
      ["again", "Rerun…", (...names) => this.#actions.rerunListed(names)],
      ["ok", "Confirm as succeeded…", (...names) => this.#actions.confirmListed(names)],
    ];
    this.#selection = new Selection(buttons, () => this.#drawCards());
    this.bar = this.#selection.bar;
    // Without names, the node repairs all jobs, also those that the chosen tag hides.
    const listAll = () => (model.tag ? listNames(model.listTagged().filter((job) => job.to_repair)) : []);
    const confirmAll = () => actions.confirmListed(listAll());
    this.confirmAll = renderButton("ok", "Confirm all as succeeded…", confirmAll, { hidden: true });
    this.rerunAll = renderButton("again", "Rerun all…", () => actions.rerunListed(listAll()), { hidden: true });
  }

  /** Show `lists` of incidents with one error each. `isRead` is false while some error lines are still missing. */
  draw(lists, isRead) {
    // The order stays while the pointer or the focus is in the list.
    const isInUse = this.element.matches(":hover, :focus-within");
    const places = new Map(isInUse ? this.#lists.flat().map(({ name }, index) => [name, index]) : []);
    const getPlace = (list) => Math.min(...list.map(({ name }) => places.get(name) ?? places.size));
    this.#lists = lists.toSorted((a, b) => getPlace(a) - getPlace(b));
    this.#isRead = isRead;
    this.rerunAll.hidden = !this.#canRerunTogether(this.#model.incidents);
    this.confirmAll.hidden = !this.#canConfirmTogether(this.#model.incidents);
    this.#drawCards();
    this.#selection.limitTo([...this.#cards.keys()]);
  }

  /** Move the focus to the first job of the group or card at `index`. */
  focus(index) {
    this.element.children[index]?.querySelector(".subject .name").focus();
  }

  #canRerunTogether(jobs) {
    const own = jobs.filter((job) => !job.next_repair || this.#model.mayRepair(job.next_repair));
    const countIdle = (job) => (job.to_repair ?? 0) - countInProgress(job);
    return this.#model.rights.mayControl && own.reduce((sum, job) => sum + countIdle(job), 0) > 1;
  }

  #canConfirmTogether(jobs) {
    const doubts = jobs.flatMap((job) => job.may_have_run ?? []);
    return this.#model.rights.mayControl && doubts.reduce((sum, { count }) => sum + count, 0) > 1;
  }

  #drawCards() {
    const focused = document.activeElement;
    const groups = this.#lists.map((list) => this.#chooseMembers(list));
    const offered = groups.filter((group) => group.isOffered);
    this.#offered = new Map(offered.map(({ key, members }) => [key, listNames(members)]));
    const drawMembers = ({ members }) => {
      const place = {
        isGrouped: members.length > 1,
        sharesTime: haveOneTime(members),
        sharedError: findSharedError(members),
      };
      return members.map((each) => [each.name, this.#drawCard(each, place)]);
    };
    this.#cards = new Map(groups.flatMap(drawMembers));
    const shared = groups.filter(({ members }) => members.length > 1);
    this.#groups = new Map(shared.map((group) => [group.key, this.#drawGroup(group)]));
    const items = groups.map(({ key, members }) => this.#groups.get(key) ?? this.#cards.get(members[0].name));
    arrange(this.element, items);
    if (focused !== document.activeElement) focused.focus({ preventScroll: true });
  }

  /** Return a group's `members`, and its `newcomers`. While a button offers to rerun a group, no job joins it. */
  #chooseMembers(list) {
    const key = identifyError(list[0]);
    const offered = this.#offered.get(key) ?? [];
    const kept = list.filter(({ name }) => offered.includes(name));
    const isFixed = kept.length > 1 && this.#canRerunTogether(listJobs(kept));
    if (isFixed) return { key, members: kept, newcomers: list.filter((each) => !kept.includes(each)), isOffered: true };
    const isOffered = this.#isRead && list.length > 1 && this.#canRerunTogether(listJobs(list));
    return { key, members: list, newcomers: [], isOffered };
  }

  #drawGroup({ key, members, newcomers, isOffered }) {
    const [names, { cause, progress }, error] = [listNames(members), members[0], findSharedError(members)];
    const group = this.#groups.get(key) ?? h("li", { class: `${progress ? "run" : "bad"} group` }, h("header"), h("ol"));
    const look = { class: "primary", data: { key: JSON.stringify(names) } };
    const time = haveOneTime(members) && renderDim(describeTimes(members[0], { isShared: true }));
    const addNewcomers = () => {
      this.#offered.delete(key);
      this.#drawCards();
      group.querySelector(".subject .name").focus(); // the button is gone
    };
    const lines = [
      h("div", { class: "subject" }, h("h2", {}, `${names.length} jobs ${cause}`), time),
      isOffered && renderButton("again", "Rerun these…", () => this.#actions.rerunListed(names), look),
      error && renderError(error),
      newcomers.length > 0 &&
        h(
          "p",
          {},
          `Since then also ${nameSome(listNames(newcomers))}. `,
          renderButton(null, "Add to the group", addNewcomers),
        ),
    ];
    updateTree(group.firstChild, lines.filter(Boolean));
    const cards = names.map((name) => this.#cards.get(name));
    arrange(group.lastChild, cards);
    return group;
  }

  /** Update a card line by line, so that a countdown does not replace a button or selected text. */
  #drawCard(incident, { isGrouped, sharesTime, sharedError }) {
    const { name, last, output, isUndone, progress } = incident;
    const card = this.#cards.get(name) ?? h("li", { data: { name } });
    const hasRoom = this.#lists.length <= MAX_ALWAYS_OPEN || !matchMedia(PHONE).matches;
    const isOpen = this.#isOpen.get(name) ?? (hasRoom && !isGrouped);
    const toggle = () => {
      this.#isOpen.set(name, !isOpen);
      this.#drawCards();
    };
    const head = h(
      "div",
      { class: "incident-head" },
      !this.rerunAll.hidden && this.#renderCheckbox(name),
      renderSubject(incident, this.#model, this.#actions, { isGrouped, isOpen, sharesTime }),
      renderButton("forward", `Details of ${name}`, toggle, {
        iconOnly: true,
        quiet: true,
        "aria-expanded": `${isOpen}`,
      }),
    );
    const hasErrorLine = output?.error || (isOpen && last.run_id && !isUndone);
    const isOwnLine = !isGrouped || (isOpen && output?.error !== sharedError);
    const error = isOwnLine && hasErrorLine && renderErrorLine(output);
    const body = isOpen ? renderBody(incident, this.#model, this.#actions, isGrouped) : [];
    updateChildren(card, [head, error, ...body].filter(Boolean));
    card.classList.toggle("closed", !isOpen);
    card.classList.toggle("bad", !progress);
    card.classList.toggle("run", Boolean(progress));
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

/** Return true if the heading of a group can give the time for all its jobs. */
function haveOneTime(members) {
  const times = new Set(members.map((each) => renderDim(describeTimes(each)).textContent));
  return members.length > 1 && times.size === 1;
}

function listJobs(incidents) {
  return incidents.map(({ job }) => job);
}

/** Give `parent` these children, and touch nothing if it has them. */
function arrange(parent, children) {
  const old = parent.children;
  if (old.length !== children.length || children.some((child, index) => child !== old[index]))
    setChildren(parent, children);
}
