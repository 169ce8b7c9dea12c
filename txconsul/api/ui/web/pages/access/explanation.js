// What a policy, role or token allows, in words. The agent parses and merges the rules.
import { html, useEffect, useState } from "../../vendor/preact-htm.js";
import { url, write } from "../../data/api.js";
import { messageOf } from "../../dialog.js";
import { matches } from "../../list.js";
import { plural } from "../../parts.js";
import { GRANT_FIELDS } from "./fields.js";
import { inPlainWords } from "./rule_errors.js";

const WAIT_MS = 250; // while the user types
const REFRESH_MS = 10000; // linked policies and roles may change
const SEARCH_FROM = 25; // permissions
const ROWS_MAX = 200;
const EXAMPLE = 'key_prefix "config/" {\n  policy = "read"\n}\nservice "web" {\n  policy = "write"\n}';

const WITHOUT_NAMES = {
  acl: "access control",
  keyring: "the gossip keys",
  mesh: "the service mesh",
  operator: "operation of the cluster",
  peering: "peers",
};
// [what stands before "all" or the name, one, many]
const WITH_NAMES = {
  agent: ["", "agent", "agents"],
  event: ["", "event", "events"],
  intention: ["intentions of ", "service", "services"],
  key: ["", "key", "keys"],
  node: ["", "node", "nodes"],
  query: ["", "prepared query", "prepared queries"],
  service: ["", "service", "services"],
  session: ["sessions of ", "node", "nodes"],
};

function Subject({ permission: { Resource, Match, Name } }) {
  if (!Match) return WITHOUT_NAMES[Resource] || Resource;
  const [start, one, many] = WITH_NAMES[Resource] || ["", Resource, Resource];
  if (Match === "exact") return html`${start}${one} <code>${Name || '""'}</code>`;
  return Name ? html`${start}${many} that begin with <code>${Name}</code>` : `${start}all ${many}`;
}

function Permission({ permission }) {
  const { Resource, Access, ImpliedBy, Sources } = permission;
  const notes = [
    Resource === "acl" && Access === "write" && "can give itself every permission",
    ImpliedBy && `follows from the ${ImpliedBy} rule`,
    Sources.join(", "),
  ].filter(Boolean);
  return html`<li><span class=${`access-level ${Access}`}>${Access}</span>
    <div><${Subject} permission=${permission} />${notes.length > 0 && html`<div class="soft">${notes.join(" · ")}</div>`}</div></li>`;
}

// Reading intentions follows from every service rule. These rows matter only beside explicit ones, which they override.
function worthShowing(permissions) {
  const intentions = permissions.filter(({ Resource }) => Resource === "intention");
  if (intentions.some(({ ImpliedBy }) => !ImpliedBy)) return permissions;
  return permissions.filter(({ Resource, Access }) => Resource !== "intention" || Access !== "read");
}

function Permissions({ permissions, omitted }) {
  const all = worthShowing(permissions);
  const [search, setSearch] = useState("");
  const found = all.filter((one) => matches(search, one.Access, one.Resource, one.Name, one.Sources));
  const hidden = Math.max(found.length - ROWS_MAX, 0);
  return html`${
    (all.length >= SEARCH_FROM || search) &&
    html`<input type="search" aria-label="Search permissions" placeholder="Search permissions" value=${search}
      onInput=${(event) => setSearch(event.target.value)} />`
  }
    <ul>${found.slice(0, ROWS_MAX).map((permission) => html`<${Permission} permission=${permission} />`)}</ul>
    ${all.length < permissions.length && html`<p class="soft otherwise">Where it may read a service, it may also read its intentions.</p>`}
    ${hidden > 0 && html`<p class="soft">${plural(hidden, "more rule")}: search for them.</p>`}
    ${omitted > 0 && html`<p class="problem">${plural(omitted, "further rule")} cannot be listed here.</p>`}`;
}

const explain = (dc, question) =>
  write("POST", url`/v1/txconsul/acl/explain?dc=${dc}&stale`, question, { changes: false });

// Sentences on the parts of a policy's rules that have no effect, or "". If that is not known, saving says what is wrong.
export async function warningForRules(dc, Rules) {
  const warnings = (Rules && (await explain(dc, { Rules }).catch(() => null))?.Warnings) || [];
  if (!warnings.length) return "";
  const more = warnings.length > 1 ? ` The form lists ${plural(warnings.length - 1, "more warning")}.` : "";
  return `The rules may have a mistake: ${warnings[0].replace(/([^.?])$/, "$1.")}${more}`;
}

// {data}, {error}, or {} at first. isOld: the result is that of an earlier question.
function useExplanation(dc, question) {
  const body = JSON.stringify(question);
  const [result, setResult] = useState({});
  useEffect(() => {
    let current = true;
    const ask = async () => {
      const next = await explain(dc, body).then(
        (data) => ({ data }),
        (error) => ({ error }),
      );
      if (!current) return;
      setResult({ ...next, body });
      if (question.Token || next.error) timer = setTimeout(ask, REFRESH_MS);
    };
    let timer = setTimeout(ask, result.body ? WAIT_MS : 0);
    return () => {
      current = false;
      clearTimeout(timer);
    };
  }, [dc, body]);
  return { ...result, isOld: result.body !== body };
}

// empty: what is shown where there is no rule at all.
function Explanation({ dc, question, note, empty }) {
  const { data, error, isOld } = useExplanation(dc, question);
  const content = () => html`
    ${data.Problems.map((problem) => html`<p class="note critical">${inPlainWords(problem, question.Rules)}</p>`)}
    ${data.Warnings.slice(0, ROWS_MAX).map((warning) => html`<p class="note warning">${warning}</p>`)}
    <${Permissions} permissions=${data.Permissions} omitted=${data.Omitted} />
    ${!data.Permissions.length && !data.Problems.length && empty}
    ${
      question.Token &&
      !data.Problems.length &&
      html`<p class="soft otherwise">${
        data.DefaultPolicy === "allow"
          ? "Everything else is allowed, except access control: the default policy is allow."
          : "Everything else is denied."
      } An exact name counts before a prefix, and a longer prefix before a shorter one.</p>`
    }`;
  return html`<section class="card explained" aria-busy=${isOld}>
    <h2>What it allows <span class="soft">${note}</span></h2>
    ${error && html`<p class="note critical">This is not known: ${messageOf(error)}</p>`}${data && content()}</section>`;
}

export function ExplainedRules({ dc, rules }) {
  const empty = rules.trim()
    ? html`<p class="soft">These rules allow nothing.</p>`
    : html`<p class="soft">Nothing yet. For example:</p><pre class="output">${EXAMPLE}</pre>`;
  return html`<${Explanation} dc=${dc} question=${{ Rules: rules }} empty=${empty} />`;
}

// All that a token or role gets from its policies, roles and identities together.
export function ExplainedGrants({ editor: { dc, fields, isEdited } }) {
  const isNamed = (entry) => entry.ServiceName !== "" && entry.NodeName !== "";
  const Token = Object.fromEntries(GRANT_FIELDS.map((field) => [field, (fields[field] || []).filter(isNamed)]));
  return html`<${Explanation} dc=${dc} question=${{ Token }} note=${`in ${dc}${isEdited ? ", with your changes" : ""}`}
    empty=${html`<p class="soft">No rule applies.</p>`} />`;
}
