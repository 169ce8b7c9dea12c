// A folder of keys. A search looks at all keys below it, at any depth.
import { html } from "../vendor/preact-htm.js";
import { read, url, write } from "../api.js";
import { attempt, askToConfirm, notify } from "../dialog.js";
import { Icon } from "../icons.js";
import { Filters, List, matches } from "../list.js";
import { useLive } from "../live.js";
import { Heading, Loaded, Nothing, plural } from "../parts.js";
import { Missing, usePermissions } from "../permission_checks.js";
import { go, keyAddress, useRoute } from "../router.js";
import { copyTo } from "./copy_keys.js";

export const parentOf = (path) => path.slice(0, path.replace(/\/$/, "").lastIndexOf("/") + 1);

// [[text, address], ...] of the folders above a key or folder.
export function trailOf(dc, path) {
  const trail = [["Key/Value", keyAddress(dc, "")]];
  const above = parentOf(path);
  for (let end = above.indexOf("/"); end >= 0; end = above.indexOf("/", end + 1)) {
    trail.push([above.slice(0, end).split("/").pop() || "/", keyAddress(dc, above.slice(0, end + 1))]);
  }
  return trail;
}

async function deleteFolder(dc, folder) {
  await attempt(async () => {
    const keys = await read(url`/v1/kv/${folder}?dc=${dc}&keys`);
    if (
      !(await askToConfirm(
        `Delete ${folder}?`,
        `${plural(keys.length, "key")} will be deleted. This cannot be undone.`,
        "Delete all",
      ))
    )
      return;
    await write("DELETE", url`/v1/kv/${folder}?dc=${dc}&recurse`);
    notify(`Deleted ${folder}`);
    go(keyAddress(dc, parentOf(folder)));
  });
}

function Row({ dc, name, folder }) {
  const isFolder = name.endsWith("/");
  return html`<li><a class="row key" href=${keyAddress(dc, name, isFolder ? "" : "edit")}>
    <${Icon} name=${isFolder ? "folder" : "key"} /><span>${name.slice(folder.length)}</span></a></li>`;
}

export function Folder({ dc, folder }) {
  const { query } = useRoute();
  const search = query.filter;
  const keys = useLive(url`/v1/kv/${folder}?dc=${dc}&keys` + (search ? "" : "&separator=/"));
  const may = usePermissions(dc, [["key", "write", folder]]);
  return html`<${Heading} title=${folder ? folder.replace(/\/$/, "").split("/").pop() || "/" : "Key/Value"}
    trail=${folder && trailOf(dc, folder)}>
      ${
        folder &&
        html`<button class="quiet danger" disabled=${!may.all}
          onClick=${() => deleteFolder(dc, folder)}>Delete</button>
        <button class="quiet" onClick=${() => copyTo(dc, folder, false)}>Copy…</button>
        <button class="quiet" disabled=${!may.all} onClick=${() => copyTo(dc, folder, true)}>Rename…</button>`
      }
      <a class="button main" href=${keyAddress(dc, folder, "create")}>New key</a><//>
    <${Missing} permission=${may} />
    <${Filters} placeholder=${folder ? "Search this folder and all below it" : "Search all keys"} />
    <${Loaded} of=${keys} what="Keys">${(all) => {
      const here = (all || []).filter((key) => key !== folder);
      const matching = here
        .filter((key) => matches(search, key.slice(folder.length)))
        .sort((a, b) => b.endsWith("/") - a.endsWith("/") || (a < b ? -1 : 1));
      if (search && !matching.length)
        return html`<${Nothing} result=${keys}
        title="No key matches">The search looks at the names of keys, not at their values.<//>`;
      if (!here.length)
        return html`<${Nothing} result=${keys}
        title="No keys here">Create the first with "New key".<//>`;
      return html`${search && html`<p class="soft" role="status">${plural(matching.length, "key")} found</p>`}
        <${List} items=${matching} row=${(name) => html`<${Row} key=${name} dc=${dc} name=${name}
          folder=${folder} />`} />`;
    }}<//>`;
}
