// Compares two texts by lines and by words. The work is bounded: where it would be more, a whole part counts as changed.

const STEPS_MAX = 1000000; // of one comparison
const EDITS_MAX = 1000; // between two anchors; the memory grows with its square
const MARKS_MAX = 100; // in one line

// The lines of a text, each with its line end.
export const linesOf = (text) => text.match(/[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+/g) || [];

// "\r\n", "\n", "\r", or "" for a last line without one.
export const endOf = (line) => /\r?\n$|\r$|$/.exec(line.slice(-2))[0];
export const withoutEnd = (line) => line.slice(0, line.length - endOf(line).length);

// Where each item of a range is: -1 for one that is there more than once.
function placesOf(items, start, end) {
  const places = new Map();
  for (let i = start; i < end; i++) places.set(items[i], places.has(items[i]) ? -1 : i);
  return places;
}

// The longest sequence of items that each side has once, and in the same order ("patience diff").
function anchorsOf(a, b, [aStart, aEnd, bStart, bEnd]) {
  const inB = placesOf(b, bStart, bEnd);
  const ends = []; // of the best sequence of each length
  for (const [item, i] of placesOf(a, aStart, aEnd)) {
    const j = inB.get(item) ?? -1;
    if (i < 0 || j < 0) continue;
    let [low, high] = [0, ends.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (ends[middle].j < j) low = middle + 1;
      else high = middle;
    }
    ends[low] = { i, j, previous: ends[low - 1] };
  }
  const anchors = [];
  for (let anchor = ends.at(-1); anchor; anchor = anchor.previous) anchors.push(anchor);
  return anchors.reverse();
}

// Pair the equal items at both ends of a range. Returns the range between them.
function pairEnds(a, b, [aStart, aEnd, bStart, bEnd], partners) {
  while (aStart < aEnd && bStart < bEnd && a[aStart] === b[bStart]) partners[bStart++] = aStart++;
  while (aStart < aEnd && bStart < bEnd && a[aEnd - 1] === b[bEnd - 1]) partners[--bEnd] = --aEnd;
  return [aStart, aEnd, bStart, bEnd];
}

// Pair the items of a range with Myers's algorithm. A path is at x in a and y in b, after `equal` equal items.
function pairShortest(a, b, [aStart, aEnd, bStart, bEnd], partners, budget) {
  if (aStart === aEnd || bStart === bEnd) return;
  let paths = [];
  for (let edits = 0; edits <= EDITS_MAX && budget.steps > 0; edits++) {
    const longer = [];
    for (let k = 0; k <= edits; k++) {
      const adds = k === 0 || (k < edits && paths[k - 1].x < paths[k].x);
      const previous = paths[adds ? k : k - 1];
      let x = previous ? previous.x + !adds : aStart;
      let y = previous ? previous.y + adds : bStart;
      let equal = 0;
      for (; x < aEnd && y < bEnd && a[x] === b[y]; x++, y++) equal++;
      budget.steps -= equal + 1;
      longer.push({ x, y, equal, previous });
      if (x < aEnd || y < bEnd) continue;
      for (let path = longer[k]; path; path = path.previous) {
        for (let back = 1; back <= path.equal; back++) partners[path.y - back] = path.x - back;
      }
      return;
    }
    paths = longer;
  }
}

// For each item of b, where it was in a, or -1 if it is new.
export function partnersOf(a, b, budget = { steps: STEPS_MAX }) {
  const partners = new Int32Array(b.length).fill(-1);
  const range = pairEnds(a, b, [0, a.length, 0, b.length], partners);
  let [aStart, aEnd, bStart, bEnd] = range;
  for (const { i, j } of [...anchorsOf(a, b, range), { i: aEnd, j: bEnd }]) {
    pairShortest(a, b, pairEnds(a, b, [aStart, i, bStart, j], partners), partners, budget);
    if (j < bEnd) partners[j] = i;
    [aStart, bStart] = [i + 1, j + 1];
  }
  return partners;
}

// Runs of equal and of changed items: [{same, before, after, beforeStart, afterStart}, ...].
export function runsOf(a, b, budget) {
  const partners = partnersOf(a, b, budget);
  const runs = [];
  let [i, j] = [0, 0];
  while (i < a.length || j < b.length) {
    const [beforeStart, afterStart] = [i, j];
    const same = partners[j] === i;
    if (same) for (; partners[j] === i; j++) i++;
    else {
      while (partners[j] === -1) j++;
      i = partners[j] ?? a.length;
    }
    runs.push({ same, before: a.slice(beforeStart, i), after: b.slice(afterStart, j), beforeStart, afterStart });
  }
  return runs;
}

const wordsOf = (line) => line.match(/[\p{L}\p{N}\p{M}_]+|\s+|./gsu) || [];

// Two versions of a line in parts: [{same, before, after}, ...].
export function changedWords(before, after) {
  const runs = runsOf(wordsOf(before), wordsOf(after), { steps: STEPS_MAX / 100 });
  const parts = runs.map((run) => ({ same: run.same, before: run.before.join(""), after: run.after.join("") }));
  if (parts.length <= 2 * MARKS_MAX) return parts;
  const rest = parts.splice(2 * MARKS_MAX);
  const joined = (side) => rest.map((part) => part[side]).join("");
  return [...parts, { same: false, before: joined("before"), after: joined("after") }];
}

// A text as a text field has it: with LF only, and without a byte order mark, which nobody could see there.
export const asTyped = (stored) => stored.replace(/^\ufeff/, "").replace(/\r\n?/g, "\n");

// Give a typed text the byte order mark and the line ends of the stored one. A changed line gets the end of the line
// that it replaces, and a new one that of the line before it.
export function withLineEnds(stored, typed) {
  const mark = stored.startsWith("\ufeff") ? "\ufeff" : "";
  const [before, after] = [linesOf(stored.slice(mark.length)), linesOf(typed)];
  const runs = runsOf(before.map(withoutEnd), after.map(withoutEnd));
  const endsOfMoved = new Map();
  for (const run of runs.filter((run) => !run.same)) {
    for (const [i, text] of run.before.entries()) endsOfMoved.set(text, endOf(before[run.beforeStart + i]));
  }
  const lines = [];
  let end = endOf(before[0] || "") || "\n";
  for (const run of runs) {
    for (const [i, text] of run.after.entries()) {
      const ofPlace = i < run.before.length && endOf(before[run.beforeStart + i]);
      const next = (!run.same && endsOfMoved.get(text)) || ofPlace || end;
      // An empty line with LF behind a CR would become the rest of a CRLF.
      if (text || end !== "\r" || next !== "\n" || !lines.length) end = next;
      lines.push(endOf(after[lines.length]) ? text + end : text);
    }
  }
  return mark + lines.join("");
}
