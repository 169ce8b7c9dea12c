// A folder of keys. A search looks at all keys below it, at any depth.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url } from "../../api.js";
import { askToConfirm, messageOf, notify } from "../../dialog.js";
import { Filters } from "../../list.js";
import { useLive } from "../../live.js";
import { Heading, Loaded, Nothing, plural } from "../../parts.js";
import { go, keyAddress, setQuery, useRoute } from "../../router.js";
import { CopyAndRename } from "./copy_keys.js";
import { KeyList, choicesOf } from "./key_list.js";
import { parentOf, trailOf } from "./key_parts.js";
import { OPERATIONS_MAX, deleteUnchanged, entriesBelow, groups } from "./key_requests.js";
import { KeySearch } from "./key_search.js";

const ROWS = 1000; // on one page
const DELETED_MAX = 100000;
const EXPIRY_POLL_SECONDS = 3;
const PLACES = { name: "in", label: "Search in", options: Object.entries({ "": "In names", values: "In values" }) };

function refuseTooMany(count) {
  if (count <= DELETED_MAX) return;
  const limit = `This page deletes at most ${plural(DELETED_MAX, "key")} at once`;
  throw new Error(`${limit}, and the folder has ${count.toLocaleString("en")}. Use txconsul kv delete -recurse.`);
}

// Only the keys that the question has counted are deleted, and only if they have not changed since.
async function deleteFolder(dc, folder) {
  const page = location.pathname;
  const entries = await entriesBelow(dc, folder, refuseTooMany);
  const locked = entries.filter((entry) => entry.Session).length;
  const locks = locked ? ` ${plural(locked, "of them is", "of them are")} locked.` : "";
  const text = `${plural(entries.length, "key")} will be deleted.${locks}`;
  if (!(await askToConfirm(`Delete ${folder}?`, text, "Delete all"))) return;
  let deleted = 0;
  const progress = () => `Deleted ${deleted.toLocaleString("en")} of ${plural(entries.length, "key")}`;
  try {
    for (const some of groups(entries)) {
      deleted += some.length - (await deleteUnchanged(dc, some));
      if (entries.length > OPERATIONS_MAX) notify(`${progress()}…`);
    }
  } catch (error) {
    throw new Error(`${progress()}. ${messageOf(error)}`);
  }
  const left = (await entriesBelow(dc, folder)).length;
  if (left) return notify(`${progress()}. ${plural(left, "key")} changed meanwhile and stayed.`, "warning");
  notify(`Deleted ${folder}`);
  if (location.pathname === page) go(keyAddress(dc, parentOf(folder)));
}

// A page of a folder, as a result of useLive whose data are {Keys, After, detailed}.
function useFolder(dc, folder, after) {
  const path = url`/v1/txconsul/kv/folder?dc=${dc}&prefix=${folder}&limit=${ROWS}&after=${after}`;
  const followed = useLive(path);
  // The renewal of a key wakes no blocking query. So its time is polled, by a path that differs.
  const expires = followed.data?.Keys.some((row) => row.ExpiresAt);
  const polled = useLive(expires && `${path}&poll`, { polls: true, every: EXPIRY_POLL_SECONDS });
  // Consul's and earlier servers have only the names.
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
    after && `; this one starts after ${after}`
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
    : "Size, lock and expiry are not known: the servers run Consul or an earlier txconsul.";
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
  // The token may be able to create some names and not others, so the form of a new key tells.
  return html`<${Heading} title=${folder ? folder.replace(/\/$/, "").split("/").pop() || "/" : "Key/Value"}
    trail=${folder && trailOf(dc, folder)}>
      ${
        folder &&
        html`<${Action} dc=${dc} needs=${needs} kind="quiet danger" run=${() => deleteFolder(dc, folder)}>Delete<//>
        <${CopyAndRename} dc=${dc} from=${folder} isFolder needs=${needs} filtered=${result.filtered} />`
      }
      <a class="button main" href=${keyAddress(dc, folder, "create")}>New key</a><//>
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
