// What was typed and not saved yet. It survives other pages, Back and a reload, in this window, until the logout.
import { html, useState } from "./vendor/preact-htm.js";
import { apiPrefix } from "./options.js";
import { forget, keep, load, namesFrom } from "./storage.js";

// Another prefix at the same host may be another cluster.
const DRAFT = `txconsul:draft${apiPrefix}:`;

// By the name of the edited object: texts with a private key. They stay out of the storage, so a reload loses them.
export const secretTexts = new Map();

export const changesOf = (name) => load("sessionStorage", DRAFT + name) || {};

function draftAt(place) {
  const changes = load("sessionStorage", place) || {};
  return { place, changes, restored: Object.keys(changes).length > 0 };
}

// name: of the edited object. stored: its saved fields. Only changed fields are kept, never a stored secret.
export function useFields(name, stored) {
  const place = DRAFT + name;
  const [last, setLast] = useState(() => draftAt(place));
  // After Back, the same form may show another object.
  const { changes, restored } = last.place === place ? last : draftAt(place);
  return {
    fields: { ...stored, ...changes },
    restored,
    set(more) {
      const next = { ...changes, ...more };
      setLast({ place, changes: next, restored });
      keep("sessionStorage", place, next);
    },
    done() {
      setLast({ place, changes: {}, restored: false });
      forget("sessionStorage", place);
    },
  };
}

export const countDrafts = () => namesFrom("sessionStorage", DRAFT).length;

// After a logout: the next user of the window must not see them.
export function forgetDrafts() {
  secretTexts.clear();
  for (const place of namesFrom("sessionStorage", DRAFT)) forget("sessionStorage", place);
}

export const Restored = ({ draft }) =>
  draft.restored
    ? html`<p class="soft below">These are your unsaved changes.
  <button type="button" class="quiet" onClick=${draft.done}>Discard them</button></p>`
    : null;
