// The Schedule view: the next runs, starts per minute, free slots and the coming week.

import { renderButton, h, setChildren, setText } from "./dom.js";
import { formatClock, isUtc, getLocalZone, now, formatSpan, renderTime, formatTime } from "./format.js";
import { MinuteMap, fetchStarts } from "./minutes.js";

const MAX_NEXT_RUNS = 12;
const POLL_SECONDS = 60;
const DAY_MS = 86_400_000;
const DAYS = 7;
const MAX_EVENTS_PER_JOB = 200; // a job that reaches this limit is left out of the week
const MAX_EVENTS = 5_000; // the API's limit
const MAX_JOBS_PER_DAY = 10;

export class PlanningView {
  title = "Schedule";
  #model;
  #api;
  #actions;
  #ticks = 0;
  #plan = null;
  #shown = [];

  constructor(model, api, actions) {
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
  }

  open() {
    this.#ticks = 0;
    this.#plan = null;
    this.next = h("tbody", {});
    this.map = new MinuteMap(this.#api, (name) => this.#renderJobLink(name));
    this.note = h("p", { class: "dim", role: "status" }, "Loading…");
    this.room = h("div", {});
    this.week = h("div", { class: "week" });
    this.often = h("p", { class: "dim" });
    this.refresh("jobs");
    this.#load();
    return h("section", { "aria-label": "Schedule" },
      h("div", { class: "cards" },
        h("div", { class: "card wide" },
          h("h2", {}, "Starts in each minute of the next day"), this.map.element, this.note),
        h("div", { class: "card wide" }, h("h2", {}, "Next"),
          h("table", { class: "plain stacked", "aria-label": "The next runs" },
            h("thead", {}, h("tr", {}, ["Job", "In", "At"].map((text) => h("th", { scope: "col" }, text)))),
            this.next)),
        h("div", { class: "card wide" }, h("h2", {}, "Least busy times"), this.room),
        h("div", { class: "card wide" }, h("h2", {}, "The next seven days"), this.week, this.often, h("p", {}, renderButton("down", "Download as a calendar (iCal)", () => this.#download(), { quiet: true })))));
  }

  refresh(change) {
    if (!this.next) return;
    if (change === "zone" && this.#plan) this.#load();
    if (change !== "jobs" && change !== "set" && change !== "zone") return;
    const due = [...this.#model.jobs.values()].filter((job) => job.due !== null && !job.paused).sort((a, b) => a.due - b.due || a.name.localeCompare(b.name, "en", { numeric: true })).slice(0, MAX_NEXT_RUNS);
    this.#shown = due;
    const key = JSON.stringify([due.map((job) => [job.name, job.due]), isUtc(), this.#model.version > 0]);
    if (this.next.dataset.key === key) return;
    this.next.dataset.key = key;
    setChildren(this.next, due.length ? due.map((job) => h("tr", {}, h("th", { scope: "row" }, this.#renderJobLink(job.name)), h("td", { class: "number" }, h("span", { data: { until: job.due } }, formatCountdown(job.due))), h("td", {}, renderTime(job.due))))
      : h("tr", {}, h("td", { class: "dim" }, this.#model.version ? "Nothing is due." : "Loading…")));
  }

  tick() {
    for (const element of this.next?.querySelectorAll("[data-until]") ?? []) {
      setText(element, formatCountdown(Number(element.dataset.until)));
    }
    for (const { name, due } of this.#shown) if (due <= now() - 1_000) this.#model.invalidate(name);
    this.#ticks += 1;
    if (this.#ticks % POLL_SECONDS === 0) this.#load();
  }

  #renderJobLink(name) {
    return h("button", { type: "button", class: "name", on: { click: () => this.#actions.open(name, "schedule") } }, name);
  }

  async #load() {
    const zone = encodeURIComponent(isUtc() ? "UTC" : getLocalZone());
    try {
      const [pressure, hourly, daily, calendar] = await Promise.all([
        this.#api.get("schedule/pressure"), this.#api.get(`schedule/suggest?every=hour&count=3&timezone=${zone}`), this.#api.get(`schedule/suggest?every=day&count=3&timezone=${zone}`),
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
    return { days, often: [] };
  }

  /** Download the calendar with fetch, because a plain link would not send the token. */
  async #download() {
    try {
      const link = h("a", { href: URL.createObjectURL(new Blob([await this.#api.text(`calendar.ics?days=${DAYS}`)], { type: "text/calendar" })), download: "cronstable.ics" });
      link.click();
      setTimeout(() => URL.revokeObjectURL(link.href), 10_000);
    } catch (error) {
      setChildren(this.often, error.message);
    }
  }

  #draw() {
    const { pressure, hourly, daily, days, often } = this.#plan;
    this.map.draw(pressure);
    const [peak] = pressure.busiest;
    setChildren(this.note, peak ? ["The busiest minute is ", renderTime(peak.at), ` with ${peak.count} ${peak.count === 1 ? "job" : "jobs"}: ${peak.jobs.slice(0, 3).join(", ")}${peak.count > Math.min(peak.jobs.length, 3) ? " and others" : ""}.`, pressure.whole ? "" : " There are too many schedules to count them all."] : "Nothing starts in the next day.");
    setChildren(this.room, [["Once an hour", hourly], ["Once a day", daily]].map(([text, { suggestions, timezone }]) => h("p", {}, `${text}: `, suggestions.map(({ schedule, load }, index) => [index ? ", " : "", h("code", {}, schedule), h("span", { class: "dim" }, ` (${load ? `${load} ${load === 1 ? "start" : "starts"}` : "free"})`)]), h("span", { class: "dim" }, ` in ${timezone}`))));
    setChildren(this.week, days.map((day) => this.#renderDay(...day)));
    const more = often.length > MAX_JOBS_PER_DAY ? ` and ${often.length - MAX_JOBS_PER_DAY} more` : "";
    const names = often.slice(0, MAX_JOBS_PER_DAY).join(", ");
    setText(this.often, often.length ? `Too frequent to show: ${names}${more}.` : "");
  }

  #renderDay(day, jobs, total = jobs.length) {
    const rest = total - MAX_JOBS_PER_DAY;
    return h("div", { class: "day" }, h("h3", {}, day), jobs.length ? h("ul", {}, jobs.slice(0, MAX_JOBS_PER_DAY).map(([name, times]) => h("li", {}, h("span", { class: "dim mono" }, formatClock(times[0]).slice(0, 5)), " ", this.#renderJobLink(name), times.length > 1 ? h("span", { class: "dim" }, ` and ${times.length - 1} more`) : null)), rest > 0 ? h("li", { class: "dim" }, `${rest} more jobs`) : null) : h("p", { class: "dim" }, "nothing"));
  }
}

function formatCountdown(due) {
  return due <= now() ? "now" : `in ${formatSpan((due - now()) / 1000)}`;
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
    else if (key === "DTSTART") at = Date.parse(value.replace(/^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/, "$1-$2-$3T$4:$5:$6Z"));
    else if (key === "SUMMARY") name = value.replace(/\\(.)/g, (_, char) => (char === "n" || char === "N" ? "\n" : char));
    else if (line === "END:VEVENT" && name !== null && !Number.isNaN(at)) events.push([name, at]);
  }
  return events;
}

/** Group calendar events by day and job. Jobs with `often` or more events are listed separately. */
export function groupByDay(events, often) {
  const counts = new Map();
  for (const [name] of events) counts.set(name, (counts.get(name) ?? 0) + 1);
  const days = new Map();
  // Step by less than a day, because a day with a clock change has 23 or 25 hours.
  for (let at = now(); days.size < DAYS; at += DAY_MS / 4) days.set(formatTime(at).slice(0, 10), new Map());
  for (const [name, at] of events) {
    const day = days.get(formatTime(at).slice(0, 10));
    if (day && counts.get(name) < often) day.set(name, [...(day.get(name) ?? []), at]);
  }
  return { days: [...days].map(([day, jobs]) => [day, [...jobs].sort(([, a], [, b]) => a[0] - b[0])]), often: [...counts].filter(([, count]) => count >= often).map(([name]) => name) };
}
