// What the command palette finds, and in which order.
import { url, writes } from "../data/api.js";
import { readEvenIfStale } from "../data/live.js";
import { address, keyAddress, serviceAddress } from "../router.js";
import { MENU } from "./sidebar.js";
import { storedToken } from "../data/token.js";

export const SHOWN_MAX = 6; // of each kind
const KEEP_MS = 30000; // how long a list is used before it is read again
const KEY_LETTERS_MIN = 2; // the list of all keys may be long, so it is not read before it is needed

const lists = new Map();
writes.listen(() => lists.clear());

const pageAddress = (dc, path) => (path === "kv" ? keyAddress(dc, "") : address(dc, ...path.split("/")));
const pagesOf = (dc) => [
  ...MENU.map(([, path, name]) => ({ name, icon: path, to: pageAddress(dc, path) })),
  { name: "New key", icon: "kv", to: keyAddress(dc, "", "create") },
  { name: "New intention", icon: "intentions", to: address(dc, "intentions", "create") },
  { name: "Settings", icon: "settings", to: address(dc, "settings") },
];

// Where a token may not list all keys, it may still list the folder that is typed.
function keyPaths(dc, search) {
  if (search.length < KEY_LETTERS_MIN) return [];
  const folders = new Set(["", search.slice(0, search.lastIndexOf("/") + 1)]);
  return [...folders].map((folder) => url`/v1/kv/${folder}?dc=${dc}&keys`);
}

// paths: of the API; the first that may be read counts. textOf: what is searched. describe: {name, note, icon, to}.
// all: the page with all results.
export const KINDS = [
  { title: "Pages", items: pagesOf, textOf: (page) => page.name, describe: (_, page) => page },
  {
    title: "Services",
    paths: (dc) => [url`/v1/internal/ui/services?dc=${dc}`],
    textOf: (service) => service.Name,
    describe: (dc, { Name, PeerName, Kind }) => ({
      name: Name,
      note: PeerName ? `from ${PeerName}` : Kind,
      icon: "services",
      to: serviceAddress(PeerName, dc, Name),
    }),
    all: (dc) => address(dc, "services"),
  },
  {
    title: "Nodes",
    paths: (dc) => [url`/v1/catalog/nodes?dc=${dc}`],
    textOf: (node) => `${node.Node} ${node.Address}`,
    describe: (dc, { Node, Address }) => ({ name: Node, note: Address, icon: "nodes", to: address(dc, "nodes", Node) }),
    all: (dc) => address(dc, "nodes"),
  },
  {
    title: "Keys",
    paths: keyPaths,
    textOf: (key) => key,
    describe: (dc, key) =>
      key.endsWith("/")
        ? { name: key, icon: "folder", to: keyAddress(dc, key) }
        : { name: key, icon: "key", to: keyAddress(dc, key, "edit") },
    all: (dc) => keyAddress(dc, ""),
  },
  {
    title: "Datacenters",
    paths: () => ["/v1/catalog/datacenters"],
    textOf: (name) => name,
    describe: (_, name) => ({ name, icon: "brand", to: address(name) }),
  },
];

export const indexed = (kind, items) => ({ items, texts: items.map((item) => kind.textOf(item).toLowerCase()) });

// {items, texts}, or {error}.
function readList(kind, path) {
  const key = `${storedToken()?.SecretID} ${path}`;
  if (!lists.has(key)) {
    const onError = (error) => (error.status === 404 ? indexed(kind, []) : { error });
    lists.set(
      key,
      readEvenIfStale(path).then((items) => indexed(kind, items || []), onError),
    );
    setTimeout(() => lists.delete(key), KEEP_MS);
  }
  return lists.get(key);
}

export async function readFirstAllowed(kind, paths) {
  let list = null;
  for (const path of paths) {
    list = await readList(kind, path);
    if (list.error?.status !== 403) break;
  }
  return list;
}

// Lower is better: the whole name, its beginning, the beginning of a part, anywhere. Then shorter ones.
function scoreOf(text, word) {
  const at = text.indexOf(word);
  const isWhole = at === 0 && (text.length === word.length || text[word.length] === " ");
  const place = isWhole ? 0 : at === 0 ? 1 : "/-_. ".includes(text[at - 1]) ? 2 : 3;
  return place + 1 - 1 / text.length;
}

// The best items that contain each word, in one pass: {best: [{item, score}], count}.
export function bestOf({ items, texts }, words) {
  const best = [];
  let count = 0;
  texts.forEach((text, position) => {
    if (!words.every((word) => text.includes(word))) return;
    count++;
    const score = scoreOf(text, words[0]);
    if (best.length === SHOWN_MAX && score >= best[SHOWN_MAX - 1].score) return;
    best.push({ item: items[position], score });
    best.sort((a, b) => a.score - b.score).splice(SHOWN_MAX);
  });
  return { best, count };
}
