// The marks that txconsul apply puts on config entries and ACL objects. cli/commands/apply/marks.py describes them.

const META_KEY = "txconsul-set";
const MARK = /^([a-z0-9-]{1,64}):([0-9a-f]{8}):[0-9a-f]{8}$/;
const IN_DESCRIPTION = / ?\[txconsul-set:([a-z0-9-]{1,64}(?::[0-9a-f]{8}){2})\]/;

// The CRC-32 of a value's JSON in ASCII.
function checksumOf(value) {
  const escaped = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
  let crc = -1;
  for (const character of JSON.stringify(value).replace(/[^ -~]/g, escaped)) {
    crc ^= character.charCodeAt(0);
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
  }
  return (~crc >>> 0).toString(16).padStart(8, "0");
}

// The set that an object's mark names. A mark that was copied from an object with another name does not count.
export function setOfMark(kind, name, object) {
  const [, set, ofName] = MARK.exec(object.Meta?.[META_KEY] ?? IN_DESCRIPTION.exec(object.Description)?.[1]) || [];
  return ofName === checksumOf([kind, name.toLowerCase()]) ? set : undefined;
}

// An ACL object as its pages show it.
export const withoutMark = (object) =>
  IN_DESCRIPTION.test(object.Description)
    ? { ...object, Description: object.Description.replace(IN_DESCRIPTION, "") }
    : object;

// An ACL object with the mark of the stored one.
export function withMarkOf(stored, object) {
  const [mark] = IN_DESCRIPTION.exec(stored.Description) || [];
  return mark
    ? { ...object, Description: `${withoutMark(object).Description || ""} ${mark.trim()}`.trimStart() }
    : object;
}

// A config entry with the mark of the stored one; without a mark if that is null. It is the same object if it has that.
export function entryWithMarkOf(stored, entry) {
  const mark = stored?.Meta?.[META_KEY];
  if (entry?.Meta?.[META_KEY] === mark) return entry;
  const { [META_KEY]: _, ...meta } = entry.Meta || {};
  const { Meta: __, ...rest } = entry;
  if (mark) meta[META_KEY] = mark;
  return Object.keys(meta).length ? { ...entry, Meta: meta } : rest;
}
