// Keys: which part of the tree an address shows.
import { html, useEffect } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { Loaded } from "../../parts.js";
import { go, keyAddress, useRoute } from "../../router.js";
import { loadStyles } from "../../styles.js";
import { Folder } from "./folder.js";
import { Key } from "./key.js";
import { DeletedKeys } from "./key_history.js";
import { NewKey } from "./new_key.js";
import { Replicated } from "./replicated.js";

await loadStyles("keys");

// An address without a slash or an action at its end: a key, if there is one of this name, else a folder.
function KeyOrFolder({ dc, name }) {
  const keys = useLive(url`/v1/kv/${name}?dc=${dc}&keys&separator=/`);
  useEffect(() => {
    if (keys.data === undefined) return;
    go(keys.data?.includes(name) ? keyAddress(dc, name, "edit") : keyAddress(dc, `${name}/`), { replace: true });
  }, [keys.data]);
  return html`<${Loaded} of=${keys} what="The key">${() => null}<//>`;
}

// The component for the segments of an address, and the name of its key or folder.
function pageOf(parts, tab) {
  const last = parts.at(-1);
  const before = parts.slice(0, -1).join("/");
  if (last === "edit" && before) return { Page: Key, name: before };
  if (last === "create") return { Page: NewKey, folder: before && `${before.replace(/\/$/, "")}/` };
  const path = parts.join("/");
  if (path && !path.endsWith("/")) return { Page: KeyOrFolder, name: path };
  return { Page: tab === "deleted" ? DeletedKeys : Folder, folder: path };
}

export function Keys({ dc, parts }) {
  const { Page, name, folder } = pageOf(parts, useRoute().query.tab);
  return html`<${Replicated} dc=${dc} name=${name ?? folder} />
    <${Page} key=${name ?? folder} dc=${dc} name=${name} folder=${folder} />`;
}
