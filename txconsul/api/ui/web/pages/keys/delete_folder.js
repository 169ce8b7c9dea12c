// Deletes a folder: key by key where they can be compared, otherwise as a whole.
import { url, write } from "../../data/api.js";
import { askToConfirm, messageOf, notify } from "../../dialog.js";
import { plural } from "../../parts.js";
import { go, keyAddress } from "../../router.js";
import { warningForSet } from "../../sets/managed.js";
import { parentOf } from "./key_parts.js";
import { NotListed, OPERATIONS_MAX, deleteUnchanged, entriesBelow, groups } from "./key_requests.js";

async function askToDelete(dc, folder, text) {
  return askToConfirm(
    `Delete ${folder}?`,
    `${text} ${await warningForSet(dc, "folder", { Key: folder })}`,
    "Delete all",
  );
}

// Only the keys that the question has counted are deleted, and only if they have not changed since.
async function deleteEach(dc, folder, entries) {
  const locked = entries.filter((entry) => entry.Session).length;
  const locks = locked ? ` ${plural(locked, "of them is", "of them are")} locked.` : "";
  const text = `${plural(entries.length, "key")} will be deleted.${locks}`;
  if (!(await askToDelete(dc, folder, text))) return false;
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
  if (left) notify(`${progress()}. ${plural(left, "key")} changed meanwhile and stayed.`, "warning");
  return !left;
}

// reason: why its keys are not compared.
async function deleteWhole(dc, folder, reason) {
  const text = `${reason} So it is deleted as a whole, also locked keys and those that are written until then.
    Where servers keep a history, they keep a very large deletion only in memory, up to 64 MiB.`;
  if (!(await askToDelete(dc, folder, text))) return false;
  return write("DELETE", url`/v1/kv/${folder}?dc=${dc}&recurse`);
}

export async function deleteFolder(dc, folder) {
  const page = location.pathname;
  const isGone = await entriesBelow(dc, folder).then(
    (entries) => deleteEach(dc, folder, entries),
    (error) => (error instanceof NotListed ? deleteWhole(dc, folder, error.message) : Promise.reject(error)),
  );
  if (!isGone) return;
  notify(`Deleted ${folder}`);
  if (location.pathname === page) go(keyAddress(dc, parentOf(folder)));
}
