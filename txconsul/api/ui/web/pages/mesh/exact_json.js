// JSON without loss: numbers keep their digits, and an error names its line.

const SPACE = /[ \t\r\n]*/y;
const STRING = /"(?:[^"\\\0-\x1f]+(?=["\\])|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*"/y;
const NUMBER = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?/y;
const WORD = /true|false|null/y;

// A number as it was written.
export class Digits {
  constructor(text) {
    this.text = text;
  }
  toString() {
    return this.text;
  }
}

// Like JSON.parse, with Digits for numbers. A name that an object has twice is an error, since one value would be lost.
export function parseExactly(text) {
  let at = 0;
  const fail = (problem) => {
    throw new SyntaxError(`line ${text.slice(0, at).split("\n").length}: ${problem}`);
  };
  const match = (pattern) => {
    pattern.lastIndex = at;
    const found = pattern.exec(text)?.[0];
    at += found?.length || 0;
    return found;
  };
  const next = (pattern) => {
    match(SPACE);
    return match(pattern);
  };
  const skip = (sign) => {
    match(SPACE);
    return text[at] === sign && ++at;
  };
  const each = (closing, readOne) => {
    if (skip(closing)) return;
    do readOne();
    while (skip(","));
    if (!skip(closing)) fail(`expected a comma or ${closing}`);
  };
  const object = () => {
    const members = Object.create(null);
    each("}", () => {
      const name = JSON.parse(next(STRING) ?? fail("expected a name in double quotes"));
      if (name in members) fail(`"${name}" is set twice`);
      if (!skip(":")) fail("expected a colon");
      members[name] = value();
    });
    return members;
  };
  const array = () => {
    const items = [];
    each("]", () => items.push(value()));
    return items;
  };
  const value = () => {
    if (skip("{")) return object();
    if (skip("[")) return array();
    if (text[at] === '"') return JSON.parse(match(STRING) ?? fail("this string has no end, or a wrong escape"));
    const digits = match(NUMBER);
    return digits ? new Digits(digits) : JSON.parse(match(WORD) ?? fail("expected a value"));
  };
  const whole = value();
  match(SPACE);
  return at < text.length ? fail("there is more after the end") : whole;
}

// Indented JSON. Below the top level, names are sorted: servers differ in the order of a map.
export function formatExactly(value, indent = "") {
  if (value instanceof Digits) return value.text;
  if (value === null || typeof value !== "object") return JSON.stringify(value);
  const inner = `${indent}  `;
  const isList = Array.isArray(value);
  const members = Object.entries(value);
  if (indent && !isList) members.sort(([a], [b]) => (a < b ? -1 : 1));
  const lines = members
    .filter(([, item]) => item !== undefined)
    .map(([name, item]) => inner + (isList ? "" : `${JSON.stringify(name)}: `) + formatExactly(item, inner));
  const [opening, closing] = isList ? "[]" : "{}";
  return lines.length ? `${opening}\n${lines.join(",\n")}\n${indent}${closing}` : opening + closing;
}
