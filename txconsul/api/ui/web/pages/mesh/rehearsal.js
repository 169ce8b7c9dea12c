// Whom a change of intentions would cut off. This adds up the datacenters as cli/commands/calls/gaps.py does.
import { html } from "../../vendor/preact-htm.js";
import { read, url, write } from "../../data/api.js";
import { messageOf } from "../../dialog.js";
import { duration } from "../../time.js";
import { readEntry } from "./entry_requests.js";
import { formatExactly } from "./exact_json.js";
import { callerOf, listed } from "./observed.js";

const KIND = "service-intentions";
const ANY = "*";
// A dialog does not wait long for a datacenter.
const BRIEFLY = { seconds: 3, isStrict: true, changes: false };
const ROUTES = { split: "the split of", failover: "the failover of", transparent: "its transparent route to" };

// Resolves to {dc, pages, problem}.
async function askDatacenter(dc, body) {
  const pages = [];
  try {
    do {
      const after = pages.at(-1)?.Next || "";
      pages.push(await write("POST", url`/v1/txconsul/mesh/calls?dc=${dc}&after=${after}`, body, BRIEFLY));
    } while (pages.at(-1).Next);
  } catch (error) {
    return { dc, pages, problem: messageOf(error) };
  }
  const isOld = pages.some((page) => !page.Period);
  return { dc, pages, problem: isOld ? "an agent runs 0.17, which cannot show that no caller is missed" : "" };
}

// Intentions apply in all datacenters. Gossip forgets one that is down, but the leaders name it.
async function askAll(entry) {
  const body = formatExactly({ Entries: [entry] });
  const answers = [];
  let names = await read("/v1/catalog/datacenters", BRIEFLY);
  while (names.length) {
    answers.push(...(await Promise.all(names.map((name) => askDatacenter(name, body)))));
    const named = new Set(answers.flatMap(({ pages }) => pages.flatMap((page) => page.Datacenters || [])));
    names = [...named].filter((name) => !answers.some(({ dc }) => dc.toLowerCase() === name.toLowerCase()));
  }
  return answers;
}

const nameOfRecord = ({ Name }) => (Name === ANY ? "other services" : Name);
const recordsOf = (pages) => pages.flatMap((page) => page.Destinations || []);

// A sentence for each reason for which a caller may be missing.
function gapsOf(answers) {
  const pages = answers.flatMap((answer) => answer.pages);
  const failed = answers.filter((answer) => answer.problem);
  const records = recordsOf(pages);
  const served = new Set(records.filter((one) => one.Instances || one.Since).map((one) => one.Name));
  const reasonsOf = (one) => [
    ...(one.GapDetails?.map((gap) => gap.Reason) || one.Gaps),
    ...(served.has(one.Name) || failed.length ? [] : ["there is no instance in the mesh, and no complete record"]),
  ];
  const reasons = records.flatMap((one) => reasonsOf(one).map((reason) => ({ reason, name: nameOfRecord(one) })));
  const byReason = Map.groupBy(reasons, (one) => one.reason);
  return [
    ...failed.map(({ dc, problem }) => `Calls in ${dc}: ${problem}`),
    !failed.length && new Set(pages.map((page) => page.Crossings)).size > 1 && "The datacenters differ in their routes",
    pages.some((page) => page.Hidden) && "Your token may not read the intentions of all destinations",
    ...[...byReason].map(([reason, some]) => `Calls of ${listed(some.map((one) => one.name))}: ${reason}`),
  ].filter(Boolean);
}

// The seconds that the shortest record reaches back, by the clock of its leader; null without a record.
function ageOf(pages) {
  const seconds = (page, { Since }) => (Since ? [(new Date(page.Now) - new Date(Since)) / 1000] : []);
  const ages = pages.flatMap((page) => recordsOf([page]).flatMap((one) => seconds(page, one)));
  return ages.length ? ages.reduce((a, b) => Math.min(a, b)) : null;
}

// Each pair of a caller and a destination once, with its most certain reason.
function callersOf(dc, pages) {
  const rank = (call) => (call.Effect === "denied" ? 0 : call.ArrivedAt ? 2 : 1);
  const calls = pages.flatMap((page) => page.Calls || []).toSorted((a, b) => rank(a) - rank(b));
  const byPair = Map.groupBy(calls, (call) => `${callerOf(call, dc)} → ${call.Destination}`);
  const certain = [];
  const uncertain = [];
  for (const [pair, [call]] of byPair) {
    const route = `${ROUTES[call.RouteKind] || "the route of"} ${call.Route || "a hidden service"}`;
    if (call.Effect === "denied") certain.push(pair);
    else uncertain.push(`${pair}, ${call.ArrivedAt ? `because of ${route}` : "depending on its requests"}`);
  }
  return { certain, uncertain };
}

const List = ({ title, items }) =>
  items.length > 0 &&
  html`<strong>${title}</strong>
    <ul tabindex="0" aria-label=${title}>${items.map((item) => html`<li>${item}</li>`)}</ul>`;

const Result = ({ certain, uncertain, gaps, age, period }) => html`<div class="rehearsal">
  <${List} title="This cuts off:" items=${certain} /><${List} title="This may cut off:" items=${uncertain} />
  <${List} title="Not all callers are known." items=${gaps} />
  <p>${!(certain.length || uncertain.length || gaps.length) && "It cuts off no caller that was seen. "}
    ${age !== null && `The record of calls reaches back ${duration(age)}.`}
    ${gaps.length > 0 && period && ` The period that it must cover is ${duration(period)}.`}</p></div>`;

// entry: a whole service-intentions entry, or a promise of it. Without Sources, it stands for a deletion.
// onlyAllows: it is clear without a leader that nothing gets stricter.
// Resolves to {details, isRisky}, and never fails. details: for a dialog. isRisky: the user must be asked.
export async function rehearseEntry(dc, entry, onlyAllows = false) {
  const answers = await Promise.resolve(entry)
    .then(askAll)
    .catch((error) => [{ dc, pages: [], problem: messageOf(error) }]);
  const pages = answers.flatMap((answer) => answer.pages);
  // A leader names only the destinations for which something gets stricter, unless they are hidden.
  const judged = answers.filter((answer) => !answer.problem && !answer.pages.some((page) => page.Hidden));
  const isStricter = judged.length ? judged.some((answer) => recordsOf(answer.pages).length) : !onlyAllows;
  const callers = callersOf(dc, pages);
  const gaps = isStricter ? gapsOf(answers) : [];
  return {
    details: html`<${Result} ...${callers} gaps=${gaps} age=${ageOf(pages)} period=${pages[0]?.Period} />`,
    isRisky: callers.certain.length + callers.uncertain.length + gaps.length > 0,
  };
}

// The same for one intention. rule: null for a deletion.
export async function rehearseIntention(dc, { peer, source, destination }, rule) {
  const reading = readEntry(dc, KIND, destination);
  const changed = (stored) => {
    const others = (stored?.Sources || []).filter((one) => one.Name !== source || (one.Peer || "") !== peer);
    return {
      Name: destination,
      ...stored,
      Sources: rule ? [...others, { Name: source, Peer: peer, ...rule }] : others,
    };
  };
  const needsJWT = (await reading.catch(() => null))?.JWT;
  return rehearseEntry(dc, reading.then(changed), rule?.Action === "allow" && !needsJWT);
}
