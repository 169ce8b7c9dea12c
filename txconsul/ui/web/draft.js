// What was typed and not saved yet. It survives other pages, Back and a reload, in this window, until the logout.
import { html, useState } from "./vendor/preact-htm.js";
import { forget, forgetAll, keep, load } from "./storage.js";

const DRAFT = "txconsul:draft:";

// name: of the edited object. stored: its saved fields. Only changed fields are kept, never a stored secret.
export function useFields(name, stored) {
  const place = DRAFT + name;
  const [changes, setChanges] = useState(() => load("sessionStorage", place) || {});
  const [restored, setRestored] = useState(Object.keys(changes).length > 0);
  return {
    fields: { ...stored, ...changes },
    restored,
    set(more) {
      const next = { ...changes, ...more };
      setChanges(next);
      keep("sessionStorage", place, next);
    },
    done() {
      setChanges({});
      setRestored(false);
      forget("sessionStorage", place);
    },
  };
}

// After a logout: the next user of the window must not see them.
export const forgetDrafts = () => forgetAll("sessionStorage", DRAFT);

export const Restored = ({ draft }) =>
  draft.restored
    ? html`<p class="soft below">These are your unsaved changes.
  <button type="button" class="quiet" onClick=${draft.done}>Discard them</button></p>`
    : null;
