// Keeps an input from reaching a control that a person has not had the time to see.
//
// The guard watches the page, so no view calls it. It holds each control that has just appeared, moved, changed its
// label or been uncovered. A held control takes no pointer and no key. A screen reader's click needs neither.

const HOLD_MS = 500; // the usual limit of a double click
const TOLERANCE_PX = 4; // a counter beside a button shifts it by less
const GESTURE_MS = 500; // a scroll that begins this soon after a gesture is the person's own
const SCROLL_PAUSE_MS = 200; // a scroll has ended after this time without an event
// The header starts nothing, and its buttons change their labels with each click.
const CONTROLS = ":is(a[href], button, input, label, select):not(.top *)";
const SHORTCUTS = { r: "run", c: "cancel", p: "pause" }; // the `data-act` of the button that a key stands for
const SCROLL_KEYS = /^(Arrow|Page|Home$|End$|Tab$| $)/;

let seen = new Map(); // by control: its `label`, and its `place` or null
const holds = new WeakMap(); // by control: an Animation
let unchosen = new WeakSet(); // the controls that have changed since a key last chose a target
let isChoosing = false; // a key such as Tab has been pressed since the last survey
let lastKeyActed = false;
let lastClick = { control: null, at: -Infinity };
let lastGestureAt = -Infinity;
let scroller = null; // the node that the person is scrolling
let scrollTimer;
let isScheduled = false;

// -- what has changed --

function scheduleSurvey() {
  if (isScheduled) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    if (scroller !== document) survey(); // It would hold nothing, and would slow each frame of the scroll.
  });
}

/** Compare all controls with the last survey, and hold those that have changed. */
function survey() {
  const before = seen;
  seen = new Map();
  const changed = [];
  for (const control of document.querySelectorAll(CONTROLS)) {
    const look = { label: readLabel(control), place: findPlace(control) };
    const old = before.get(control);
    if (old && isSameLook(old, look)) {
      seen.set(control, old); // Small shifts must add up.
      continue;
    }
    seen.set(control, look);
    const isInReach = look.place !== null || control === document.activeElement;
    if (isInReach && !isOwnDoing(control, old, look)) changed.push(control);
  }
  changed.forEach(hold); // A hold among the measurements would make each of them compute the styles again.
  if (isChoosing) unchosen = new WeakSet();
  isChoosing = false;
}

/** Return only the letters of a label, because a count or a countdown does not change what a control does. */
function readLabel(control) {
  return (control.ariaLabel ?? control.textContent).replace(/\P{L}/gu, "");
}

/** Return the middle of a control in the window, or null if it is hidden, covered or out of sight. */
function findPlace(control) {
  const { left, top, width, height } = control.getBoundingClientRect();
  if (!width) return null;
  const place = { x: left + width / 2, y: top + height / 2 };
  const onTop = document.elementFromPoint(place.x, place.y);
  if (!onTop) return null;
  // A held control lets the point through to one of its ancestors.
  return control.contains(onTop) || onTop.contains(control) ? place : null;
}

function isSameLook(old, look) {
  if (old.label !== look.label) return false;
  if (!old.place || !look.place) return old.place === look.place;
  return Math.hypot(old.place.x - look.place.x, old.place.y - look.place.y) <= TOLERANCE_PX;
}

/** Return true if the person has scrolled the control, or has shifted it by a click on it, as on "Earlier". */
function isOwnDoing(control, old, look) {
  if (old && old.label !== look.label) return false;
  if (scroller?.contains(control)) return true;
  const wasJustClicked = control === lastClick.control && performance.now() - lastClick.at < HOLD_MS;
  return wasJustClicked && Boolean(old?.place);
}

/** The hold is an animation, because the views compare their elements, and would replace one with a new attribute. */
function hold(control) {
  holds.get(control)?.cancel();
  // An animation that only waits for its start costs no frames.
  holds.set(control, control.animate({ pointerEvents: ["none", "none"] }, { delay: HOLD_MS, fill: "backwards" }));
  unchosen.add(control);
}

function isHeld(control) {
  return holds.get(control)?.playState === "running";
}

// -- scrolling --

function noteGesture() {
  lastGestureAt = performance.now();
}

/** A scroll by the page moves controls like anything else. One by the person may go on after the finger has left. */
function handleScroll({ target }) {
  scheduleSurvey();
  if (target !== scroller && performance.now() - lastGestureAt > GESTURE_MS) return;
  scroller = target;
  clearTimeout(scrollTimer);
  scrollTimer = setTimeout(endScroll, SCROLL_PAUSE_MS);
}

function endScroll() {
  survey();
  scroller = null;
}

// -- pointers --

/** An ignored click must not take the focus either. */
function keepFocus(event) {
  const isBelow = (control) => {
    const { left, right, top, bottom } = control.getBoundingClientRect();
    return left <= event.x && event.x <= right && top <= event.y && event.y <= bottom;
  };
  if ([...event.target.querySelectorAll(CONTROLS)].filter(isHeld).some(isBelow)) event.preventDefault();
}

function noteClick({ target }) {
  lastClick = { control: target.closest(CONTROLS), at: performance.now() };
}

// -- keys --

function handleKey(event) {
  if (SCROLL_KEYS.test(event.key)) noteGesture();
  const target = findKeyTarget(event);
  // The first press may have opened a form, which must not be confirmed or filled with that letter.
  if (event.repeat && (lastKeyActed || target)) return drop(event);
  lastKeyActed = target !== null;
  if (!target) return noteChoice();
  survey();
  if (isHeld(target) && unchosen.has(target)) drop(event);
}

/** Return the control that a key would act on, or null if the key types, moves the focus or closes something. */
function findKeyTarget({ key, target, ctrlKey, metaKey }) {
  if (key === "Enter") return target.matches("a, button, form input, form select") ? target : null;
  if (key === " ") return target.matches("button, [type=checkbox]") ? target : null;
  if (!Object.hasOwn(SHORTCUTS, key) || ctrlKey || metaKey) return null;
  if (target.matches("input:not([type=checkbox]), select, textarea")) return null;
  return target.closest("[data-job], #drawer")?.querySelector(`[data-act=${SHORTCUTS[key]}]`) ?? null;
}

/** A person who tabs to a control or types into it means that control, however new it is. */
function noteChoice() {
  isChoosing = true;
  scheduleSurvey();
}

function drop(event) {
  event.preventDefault();
  event.stopImmediatePropagation();
}

// -- listeners --

const CHANGES = { subtree: true, childList: true, attributes: true, characterData: true };
new MutationObserver(scheduleSurvey).observe(document.body, CHANGES);

const listen = (type, listener, passive = true) => window.addEventListener(type, listener, { capture: true, passive });
listen("resize", scheduleSurvey);
listen("animationend", scheduleSurvey);
listen("scroll", handleScroll);
listen("wheel", noteGesture);
listen("touchmove", noteGesture);
listen("pointerdown", survey); // The page may have changed since the last frame.
listen("mousedown", keepFocus, false);
listen("click", noteClick);
listen("keydown", handleKey, false);
listen("input", ({ inputType }) => inputType && noteChoice()); // Pasted or dictated text comes without a key.
