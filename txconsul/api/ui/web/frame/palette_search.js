// What the command palette finds, and in which order.
import { url } from "../data/api.js";
import { readEvenIfStale } from "../data/live.js";
import { address, keyAddress, serviceAddress } from "../router.js";
import { MENU } from "./sidebar.js";

export const SHOWN_MAX = 6; // of each kind
const LETTERS_MIN = 2; // the list of all keys may be long, so it is not read before it is needed

const lists = new Map();

// Each time the palette is opened, it reads what is there now.
export const forgetLists = () => lists.clear();

const pageAddress = (dc, path) => (path === "kv" ? keyAddress(dc, "") : address(dc, ...path.split("/")));
const pagesOf = (dc) => [
  ...MENU.map(([, path, name]) => ({ name, icon: path, to: pageAddress(dc, path) })),
  { name: "New key", icon: "kv", to: keyAddress(dc, "", "create") },
  { name: "New intention", icon: "intentions", to: address(dc, "intentions", "create") },
  { name: "Settings", icon: "settings", to: address(dc, "settings") },
];

// Where a token may not list all keys, it may still list the folder that is typed.
function keyPaths(dc, search) {
  if (search.length < LETTERS_MIN) return [];
  const folders = new Set(["", search.slice(0, search.lastIndexOf("/") + 1)]);
  return [...folders].map((folder) => url`/v1/kv/${folder}?dc=${dc}&keys`);
}

const servicePaths = (dc) => [url`/v1/internal/ui/services?dc=${dc}`];

const escaped = (word) => word.replace(/[!-/:-@[-^`{-~]/g, (sign) => `\\x${sign.charCodeAt(0).toString(16)}`);
const matching = (field, pattern) => `${field} matches \`(?i)${pattern}\``;

// All instances would be too many to read, so the servers select them. Most IDs repeat the name of their service, so a
// part of such a name finds only an ID that equals it, and the whole name alone finds only the service.
// Further words may be in the ID or in the name of the node.
function instancePaths(dc, search, [, services]) {
  const [word, ...more] = search.toLowerCase().split(/\s+/);
  const isService = services.texts?.includes(word);
  if (word.length < LETTERS_MIN || !services.texts || (isService && !more.length)) return [];
  const isPartOfService = !isService && services.texts.some((name) => name.includes(word));
  const conditions = [
    matching("Services.ID", isPartOfService ? `^${escaped(word)}$` : escaped(word)),
    ...more.map(escaped).map((other) => `(${matching("Services.ID", other)} or ${matching("Node", other)})`),
  ];
  return [url`/v1/internal/ui/nodes?dc=${dc}&filter=${conditions.join(" and ")}`];
}

// paths: of the API; the first that may be read counts. textOf: what is searched. describe: {name, note, icon, to}.
// all: the page with all results. itemsOf: the items in a response. isCostly: it is read only when the typing pauses.
// unsearched: what is said while it has no paths.
export const KINDS = [
  { title: "Pages", items: pagesOf, textOf: (page) => page.name, describe: (_, page) => page },
  {
    title: "Services",
    paths: servicePaths,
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
    title: "Tags",
    paths: servicePaths,
    // The list of services has no proxies.
    itemsOf: (services) => [...new Set(services.flatMap(({ Kind, Tags }) => (Kind !== "connect-proxy" && Tags) || []))],
    textOf: (tag) => tag,
    describe: (dc, tag) => ({ name: tag, icon: "services", to: address(dc, "services") + url`?tag=${tag}` }),
  },
  {
    title: "Instances",
    paths: instancePaths,
    isCostly: true,
    itemsOf: (nodes) => nodes.flatMap((node) => (node.Services || []).map((service) => ({ node, service }))),
    textOf: ({ node, service }) => `${service.ID}\n${node.Node}`,
    describe: (dc, { node, service }) => ({
      name: service.ID,
      note: `on ${node.Node}`,
      icon: "services",
      to: serviceAddress(node.PeerName, dc, service.Service, "instances", node.Node, service.ID),
    }),
  },
  {
    title: "Nodes",
    paths: (dc) => [url`/v1/catalog/nodes?dc=${dc}`],
    textOf: (node) => `${node.Node}\n${node.Address}`,
    describe: (dc, { Node, Address }) => ({ name: Node, note: Address, icon: "nodes", to: address(dc, "nodes", Node) }),
    all: (dc) => address(dc, "nodes"),
  },
  {
    title: "Keys",
    paths: keyPaths,
    unsearched: "Keys are searched from two letters.",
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
    describe: (_, name) => ({ name, icon: "brand", to: address(name, "overview") }),
  },
];

export const indexed = (kind, items) => ({ items, texts: items.map((item) => kind.textOf(item).toLowerCase()) });

// {items, texts}, or {error}.
async function readList(kind, path) {
  if (!lists.has(path)) lists.set(path, readEvenIfStale(path));
  try {
    const found = (await lists.get(path)) || [];
    return indexed(kind, kind.itemsOf?.(found) ?? found);
  } catch (error) {
    return error.status === 404 ? indexed(kind, []) : { error };
  }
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
// The name is the first line of a text. "web 2" is the whole name web-2.
function scoreOf(text, words) {
  const [word] = words;
  const [name] = text.split("\n", 1);
  if (words.length > 1 && name.replace(/[-_./]/g, " ") === words.join(" ")) return 0;
  const at = text.indexOf(word);
  const place = name === word ? 0 : at === 0 ? 1 : "/-_. \n".includes(text[at - 1]) ? 2 : 3;
  return place + 1 - 1 / name.length;
}

// The best items that contain each word, in one pass: {best: [{item, score}], count}.
export function bestOf({ items, texts }, words) {
  const best = [];
  let count = 0;
  texts.forEach((text, position) => {
    if (!words.every((word) => text.includes(word))) return;
    count++;
    const score = scoreOf(text, words);
    if (best.length === SHOWN_MAX && score >= best[SHOWN_MAX - 1].score) return;
    best.push({ item: items[position], score });
    best.sort((a, b) => a.score - b.score).splice(SHOWN_MAX);
  });
  return { best, count };
}
