// The search in the names or the values of all keys below a folder. The servers search, up to a limit.
import { html } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { matches } from "../../list.js";
import { readEvenIfStale } from "../../data/live.js";
import { Empty, Loaded, plural } from "../../parts.js";
import { setQuery } from "../../router.js";
import { KeyList } from "./key_list.js";
import { keyOfCursor, namesBelow } from "./key_requests.js";
import { useParts } from "./use_parts.js";

const WAIT_MS = 200; // while the search is typed

async function searchPart({ dc, folder, text, inValues }, after, signal) {
  const path = url`/v1/txconsul/kv/search?dc=${dc}&prefix=${folder}&${inValues ? "value" : "name"}=${text}&after=${after}`;
  try {
    return { ...(await readEvenIfStale(path, { signal })), detailed: true };
  } catch (error) {
    if (error.status !== 404) throw error;
  }
  if (inValues) throw new Error("The servers run Consul, which cannot search in values.");
  const names = await namesBelow(dc, folder, { signal });
  return { Keys: names.filter((name) => matches(text, name.slice(folder.length))).map((Key) => ({ Key })) };
}

function NoMatch({ inValues, filtered }) {
  const other = inValues ? "names" : "values";
  return html`<${Empty} title="No key matches">The search has looked at the ${inValues ? "values" : "names"} of the keys${
    filtered ? " that your token may read" : ""
  }.<br /><button onClick=${() => setQuery({ in: inValues ? "" : "values" })}>Search in the ${other}</button><//>`;
}

// filtered: the folder has keys that the token may not read.
export function KeySearch(search) {
  const { dc, folder, text, inValues, filtered } = search;
  const readPart = (previous, signal) => searchPart(search, previous?.After || "", signal);
  const result = useParts(`${inValues} ${text}`, readPart, { wait: WAIT_MS });
  const show = (parts) => {
    const rows = parts.flatMap((part) => part.Keys);
    const { Limit, After, detailed } = parts.at(-1);
    if (!rows.length && !Limit) return html`<${NoMatch} inValues=${inValues} filtered=${filtered} />`;
    return html`${
      Limit &&
      html`<div class="note warning"><span>The search has stopped at its limit of ${Limit}. It has not looked at the keys
        after <code>${keyOfCursor(After)}</code>.</span>
        <button aria-disabled=${result.busy} onClick=${result.more}>Search further</button></div>`
    }
      <p class="soft key-count" role="status">${plural(rows.length, "key")} found${Limit && " so far"}</p>
      ${rows.length > 0 && html`<${KeyList} dc=${dc} folder=${folder} rows=${rows} detailed=${detailed} />`}`;
  };
  return html`<div class="key-results" aria-busy=${result.busy}><${Loaded} of=${result} what="The search">${show}<//></div>`;
}
