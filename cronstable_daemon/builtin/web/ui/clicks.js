// Keeps a click from reaching what a person has not had the time to see, such as the second half of a double tap.

const HOLD_MS = 500; // the usual limit of a double click
const timers = new WeakMap();

/** Let nothing in `element` take a click for a moment, because other content has just come under the pointer. */
export function holdClicks(element = document.documentElement) {
  clearTimeout(timers.get(element));
  element.toggleAttribute("data-settling", true);
  const release = () => element.removeAttribute("data-settling");
  timers.set(element, setTimeout(release, HOLD_MS));
}

/** Call `onEnter` when a pointer comes into `element`, and `onLeave` once it has left and has no click to send. */
export function watchPointer(element, onEnter, onLeave) {
  let timer;
  element.addEventListener("pointerenter", () => {
    clearTimeout(timer);
    onEnter();
  });
  element.addEventListener("pointerleave", ({ pointerType }) => {
    // A finger leaves before its click is sent, and that click goes to whatever is under it by then.
    if (pointerType === "mouse") onLeave();
    else timer = setTimeout(onLeave, HOLD_MS);
  });
}

// An ignored click must not take the focus either.
document.addEventListener("mousedown", (event) => {
  if (event.target.closest("[data-settling]")) event.preventDefault();
});
