// The Schedule view: starts per minute, free slots and the coming week.

import { setOptions } from "./address.js";
import {
  downloadText,
  h,
  renderButton,
  renderCard,
  renderDim,
  renderHint,
  renderLink,
  setChildren,
  setText,
} from "./dom.js";
import { formatClock, formatCount, formatTime, getLocalZone, isUtc, now, renderTime } from "./format.js";
import { MinuteMap, fetchStarts } from "./minutes.js";

const POLL_SECONDS = 60;
const DAY_MS = 86_400_000;
const DAYS = 7;
const MAX_EVENTS_PER_JOB = 200; // a job that reaches this limit is left out of the week
const MAX_EVENTS = 5_000; // the API's limit
const MAX_JOBS_PER_DAY = 10;
const ICAL_TIME = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/;

export class PlanningView {
  title = "Schedule";
  #api;
  #actions;
  #ticks = 0;
  #plan = null;

  constructor(api, actions) {
    this.#api = api;
    this.#actions = actions;
  }

  open() {
    this.#ticks = 0;
    this.#plan = null;
    this.map = new MinuteMap(this.#api, (name) => this.#renderJobLink(name));
    this.note = h("p", { class: "dim", role: "status" }, "Loading…");
    this.suggestions = h("div", {});
    this.week = h("div", { class: "week" });
    this.weekNote = h("p", { class: "dim" });
    this.#load();
    const download = renderButton("down", "Download as a calendar (iCal)", () => this.#download(), { quiet: true });
    const showNext = h(
      "p",
      {},
      renderButton("forward", "List the jobs by their next run", () => this.#showNext(), { quiet: true }),
    );
    const cards = [
      renderCard("Starts in each minute of the next day", "wide", this.map.element, this.note, showNext),
      renderCard("Least busy times", "wide", this.suggestions),
      renderCard("The next seven days", "wide", this.week, this.weekNote, h("p", {}, download)),
    ];
    return h("section", { "aria-label": "Schedule" }, h("div", { class: "cards" }, cards));
  }

  refresh(change) {
    if (change === "zone" && this.#plan) this.#load();
  }

  #showNext() {
    setOptions({ sort: "next" });
    this.#actions.navigate("jobs");
  }

  tick() {
    this.#ticks += 1;
    if (this.#ticks % POLL_SECONDS === 0) this.#load();
  }

  #renderJobLink(name) {
    return renderLink(name, () => this.#actions.show(name, "schedule"));
  }

  async #load() {
    const zone = encodeURIComponent(isUtc() ? "UTC" : getLocalZone());
    try {
      const [pressure, hourly, daily, calendar] = await Promise.all([
        this.#api.get("schedule/pressure"),
        this.#api.get(`schedule/suggest?every=hour&count=3&timezone=${zone}`),
        this.#api.get(`schedule/suggest?every=day&count=3&timezone=${zone}`),
        this.#api.text(`calendar.ics?days=${DAYS}&limit=${MAX_EVENTS_PER_JOB}`),
      ]);
      this.#plan = { pressure, hourly, daily, ...(await this.#planWeek(parseCalendar(calendar))) };
    } catch (error) {
      setChildren(this.note, error.message);
      return;
    }
    if (this.note.isConnected) this.#draw();
  }

  /** Group the calendar by day. A full calendar lacks the later days, so then each day's first jobs are fetched. */
  async #planWeek(events) {
    const week = groupByDay(events, MAX_EVENTS_PER_JOB);
    if (events.length < MAX_EVENTS) return week;
    const days = [];
    for (const [day] of week.days) {
      const [from, until] = ["00:00", "24:00"].map((time) => Date.parse(`${day}T${time}${isUtc() ? "Z" : ""}`));
      const { jobs, total } = await fetchStarts(this.#api, Math.max(from, now()), until, MAX_JOBS_PER_DAY);
      days.push([day, jobs.map(({ name, at }) => [name, [at]]), total]);
    }
    return { days, frequent: [] };
  }

  /** Download the calendar with fetch, because a plain link would not send the token. */
  async #download() {
    try {
      downloadText("cronstable.ics", "text/calendar", await this.#api.text(`calendar.ics?days=${DAYS}`));
    } catch (error) {
      setChildren(this.weekNote, error.message);
    }
  }

  #draw() {
    const { pressure, hourly, daily, days, frequent } = this.#plan;
    this.map.draw(pressure);
    setChildren(this.note, renderBusiestMinute(pressure));
    setChildren(this.suggestions, renderSuggestions("Once an hour", hourly), renderSuggestions("Once a day", daily));
    setChildren(
      this.week,
      days.map((day) => this.#renderDay(...day)),
    );
    const more = frequent.length > MAX_JOBS_PER_DAY ? ` and ${frequent.length - MAX_JOBS_PER_DAY} more` : "";
    const names = frequent.slice(0, MAX_JOBS_PER_DAY).join(", ");
    setText(this.weekNote, frequent.length ? `Too frequent to show: ${names}${more}.` : "");
  }

  #renderDay(day, jobs, total = jobs.length) {
    const items = jobs.slice(0, MAX_JOBS_PER_DAY).map(([name, times]) => {
      const first = h("span", { class: "dim mono" }, formatClock(times[0]).slice(0, 5));
      const more = times.length > 1 ? renderDim(` and ${times.length - 1} more`) : null;
      return h("li", {}, first, " ", this.#renderJobLink(name), more);
    });
    if (total > MAX_JOBS_PER_DAY)
      items.push(h("li", { class: "dim" }, formatCount(total - MAX_JOBS_PER_DAY, "more job")));
    return h("div", { class: "day" }, h("h3", {}, day), items.length ? h("ul", {}, items) : renderHint("nothing"));
  }
}

function renderBusiestMinute({ busiest: [peak], whole }) {
  if (!peak) return "Nothing starts in the next day.";
  const names = peak.jobs.slice(0, 3);
  return [
    "The busiest minute is ",
    renderTime(peak.at),
    ` with ${formatCount(peak.count, "job")}: ${names.join(", ")}${peak.count > names.length ? " and others" : ""}.`,
    whole ? null : " There are too many schedules to count them all.",
  ];
}

function renderSuggestions(title, { suggestions, timezone }) {
  const items = suggestions.map(({ schedule, load }, index) => [
    index ? ", " : null,
    h("code", {}, schedule),
    renderDim(` (${load ? formatCount(load, "start") : "free"})`),
  ]);
  return h("p", {}, `${title}: `, items, renderDim(` in ${timezone}`));
}

/** Parse cronstable's own iCalendar output into [job name, time in ms] pairs. */
export function parseCalendar(calendar) {
  const events = [];
  let at = null;
  let name = null;
  for (const line of calendar.replace(/\r\n[ \t]/g, "").split("\r\n")) {
    const colon = line.indexOf(":");
    const [key, value] = [line.slice(0, colon), line.slice(colon + 1)];
    if (line === "BEGIN:VEVENT") [at, name] = [null, null];
    else if (key === "DTSTART") at = Date.parse(value.replace(ICAL_TIME, "$1-$2-$3T$4:$5:$6Z"));
    else if (key === "SUMMARY") name = value.replace(/\\(.)/g, (_, char) => ("nN".includes(char) ? "\n" : char));
    else if (line === "END:VEVENT" && name !== null && !Number.isNaN(at)) events.push([name, at]);
  }
  return events;
}

/** Group calendar events by day and job. Jobs with `limit` or more events are listed in `frequent` instead. */
export function groupByDay(events, limit) {
  const counts = new Map();
  for (const [name] of events) counts.set(name, (counts.get(name) ?? 0) + 1);
  const days = new Map();
  // Step by less than a day, because a day with a clock change has 23 or 25 hours.
  for (let at = now(); days.size < DAYS; at += DAY_MS / 4) days.set(formatTime(at).slice(0, 10), new Map());
  for (const [name, at] of events) {
    const day = days.get(formatTime(at).slice(0, 10));
    if (day && counts.get(name) < limit) day.set(name, [...(day.get(name) ?? []), at]);
  }
  return {
    days: [...days].map(([day, jobs]) => [day, [...jobs].sort(([, a], [, b]) => a[0] - b[0])]),
    frequent: [...counts].filter(([, count]) => count >= limit).map(([name]) => name),
  };
}
