// A folder of keys. A search looks at all keys below it, at any depth.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url } from "../../data/api.js";
import { Filters } from "../../list.js";
import { useLive } from "../../data/live.js";
import { Heading, Loaded, Nothing } from "../../parts.js";
import { useAnyWrite } from "../../data/permission_checks.js";
import { go, keyAddress, setQuery, useRoute } from "../../router.js";
import { CopyAndRename } from "./copy_keys.js";
import { deleteFolder } from "./delete_folder.js";
import { KeyList, choicesOf } from "./key_list.js";
import { EXPIRY_POLL_SECONDS, trailOf } from "./key_parts.js";
import { keyOfCursor } from "./key_requests.js";
import { KeySearch } from "./key_search.js";

const ROWS = 1000; // on one page
const PLACES = { name: "in", label: "Search in", options: Object.entries({ "": "In names", values: "In values" }) };

// A page of a folder, as a result of useLive whose data are {Keys, After, detailed}.
function useFolder(dc, folder, after) {
  const path = url`/v1/txconsul/kv/folder?dc=${dc}&prefix=${folder}&limit=${ROWS}&after=${after}`;
  const followed = useLive(path);
  // The renewal of a key wakes no blocking query. So its time is polled, by a path that differs.
  const expires = followed.data?.Keys.some((row) => row.ExpiresAt);
  const polled = useLive(expires && `${path}&poll`, { polls: true, every: EXPIRY_POLL_SECONDS });
  // Consul's servers have only the names.
  const names = useLive(followed.data === null && url`/v1/kv/${folder}?dc=${dc}&keys&separator=/`);
  if (followed.data === null) {
    return names.data === undefined ? names : { ...names, data: { Keys: (names.data || []).map((Key) => ({ Key })) } };
  }
  if (!followed.data) return followed;
  const renewed = new Map(polled.data?.Keys.map((row) => [row.Key, row]));
  const newest = (row) =>
    row.ExpiresAt && renewed.get(row.Key)?.ModifyIndex === row.ModifyIndex ? renewed.get(row.Key) : row;
  return { ...followed, data: { ...followed.data, Keys: followed.data.Keys.map(newest), detailed: true } };
}

function Pages({ after, next }) {
  if (!after && !next) return null;
  return html`<div class="key-pages"><span class="soft">This folder is shown in pages of ${ROWS.toLocaleString("en")}${
    after && `; this one starts after ${keyOfCursor(after)}`
  }. Kind and order apply to one page, the search to all.</span>
    <button disabled=${!after} onClick=${() => setQuery({ after: "" })}>First page</button>
    <button disabled=${!next} onClick=${() => setQuery({ after: next })}>Next page</button></div>`;
}

function Contents({ dc, folder, after, result }) {
  const { Keys, After, detailed } = result.data;
  const rows = Keys.filter((row) => row.Key !== folder);
  const footnote = detailed
    ? html`${result.filtered && "Only keys that your token may read are shown and counted. "}
      <a href=${`${keyAddress(dc, folder)}?tab=deleted`}>Deleted keys</a>`
    : "Size, lock and expiry are not known: the servers run Consul.";
  return html`<${Pages} after=${after} next=${After} />
    ${
      rows.length
        ? html`<${KeyList} key=${after} dc=${dc} folder=${folder} rows=${rows} detailed=${detailed} />`
        : html`<${Nothing} result=${result} title="No keys here">Create the first with "New key".<//>`
    }
    <p class="soft below">${footnote}</p>`;
}

export function Folder({ dc, folder }) {
  const { filter, after = "", in: place } = useRoute().query;
  const result = useFolder(dc, folder, after);
  const needs = [["key", "write-prefix", folder]];
  const { missing } = useAnyWrite(dc, ["key"], folder);
  return html`<${Heading} title=${folder ? folder.replace(/\/$/, "").split("/").pop() || "/" : "Key/Value"}
    trail=${folder && trailOf(dc, folder)}>
      ${
        folder &&
        html`<${Action} dc=${dc} needs=${needs} kind="danger" run=${() => deleteFolder(dc, folder)}>Delete<//>
        <${CopyAndRename} dc=${dc} from=${folder} isFolder needs=${needs} filtered=${result.filtered} />`
      }
      <${Action} dc=${dc} kind="main" unavailable=${missing} run=${() => go(keyAddress(dc, folder, "create"))}>New key<//><//>
    <${Filters} placeholder=${folder ? "Search this folder and all below it" : "Search all keys"}
      choices=${[PLACES, ...choicesOf(!result.data || result.data.detailed)]} />
    ${
      filter
        ? html`<${KeySearch} dc=${dc} folder=${folder} text=${filter} inValues=${place === "values"}
          filtered=${result.filtered} />`
        : html`<${Loaded} of=${result} what="Keys">${() =>
            html`<${Contents} dc=${dc} folder=${folder} after=${after} result=${result} />`}<//>`
    }`;
}
