// Finds jobs by what a user has typed. A pattern has the same meaning as on the command line.

// A set such as [a-z], or else one character. A "]" at the start of a set belongs to it.
const PATTERN_PART = /\[(?:!.|[^!])[^\]]*\]|./gsu;

/** Return the glob pattern for what a user has typed. Plain text matches any part of a name. */
export function toPattern(text) {
  return isPattern(text) ? text : `*${text}*`;
}

/** Return a function that tests a job's name against what a user has typed, as the node would. */
export function createMatcher(text) {
  const parts = toPattern(text).match(PATTERN_PART);
  return (name) => name === text || matchesParts([...name], parts);
}

/** Return a function that tests a job against the search of the job table, which takes several words in any case. */
export function createSearch(text) {
  if (!text) return () => true;
  const matchesName = createCaselessMatcher(text);
  const tests = text.split(/\s+/).map(createWordTest);
  return (job) => matchesName(job.name) || tests.every((test) => test(job));
}

function createCaselessMatcher(text) {
  const [matches, matchesLower] = [createMatcher(text), createMatcher(text.toLowerCase())];
  return (name) => matches(name) || matchesLower(name.toLowerCase());
}

function isPattern(text) {
  return /[*?[]/.test(text);
}

function createWordTest(word) {
  if (!isPattern(word)) return (job) => getSearchText(job).includes(word.toLowerCase());
  const matchesName = createCaselessMatcher(word);
  return (job) => matchesName(job.name) || job.schedule.includes(word); // A schedule has stars too.
}

function getSearchText(job) {
  const { name, description, tags = [], command, runner, schedule, schedule_words: words } = job;
  job.searchText ??= [name, description, ...tags, command, runner, schedule, words].join("\n").toLowerCase();
  return job.searchText;
}

/** After a mismatch, only the last star takes one more character. A RegExp would try all stars, and can hang the page. */
function matchesParts(characters, parts) {
  let [at, part, star] = [0, 0, null];
  while (at < characters.length) {
    if (parts[part] === "*") {
      part += 1;
      star = { at, part };
    } else if (part < parts.length && matchesPart(characters[at], parts[part])) {
      at += 1;
      part += 1;
    } else if (star) {
      star.at += 1;
      ({ at, part } = star);
    } else return false;
  }
  return parts.slice(part).every((rest) => rest === "*");
}

function matchesPart(character, part) {
  if (part === "?" || part === character) return true;
  if (part === "[" || !part.startsWith("[")) return false;
  const isNegated = part[1] === "!";
  const ranges = [...part.slice(isNegated ? 2 : 1, -1).matchAll(/(.)(?:-(.))?/gsu)];
  return isNegated !== ranges.some(([, first, last = first]) => first <= character && character <= last);
}
