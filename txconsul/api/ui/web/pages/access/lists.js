// What the lists and pages of access control share.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url } from "../../data/api.js";
import { changesOf } from "../../draft.js";
import { Filters, List, byText, select } from "../../list.js";
import { useLive } from "../../data/live.js";
import { Empty, Heading, Loaded, Nothing, plural } from "../../parts.js";
import { address, go, useRoute } from "../../router.js";
import { withoutMark } from "../../sets/marks.js";
import { loadStyles } from "../../styles.js";
import { LoadedOrAdvice } from "./advice.js";

await loadStyles("access");

export const ACL_WRITE = [["acl", "write"]];
const USERS_MAX = 20; // that are named on the page of a policy, role or auth method

export const nameOfToken = (token) => token.Name || token.Description || token.AccessorID;

export const Create = ({ dc, to, kind = "main", children }) =>
  html`<${Action} dc=${dc} kind=${kind} needs=${ACL_WRITE} run=${() => go(to)}>${children}<//>`;

const byName = byText((item) => item.Name ?? nameOfToken(item));
export const sortedByName = (items) => items.toSorted(byName);
const ORDERS = { Name: byName, CreateTime: (a, b) => a.CreateIndex - b.CreateIndex };

// For the search of a list: some fields of its items, by their names.
export const searchIn = (...fields) => Object.fromEntries(fields.map((field) => [field, (item) => item[field]]));

// kind: the last part of the address and of the API's path. search, choices: see select. row: the content of a row.
// create: the text of the button, if there is one.
export function AccessList({ dc, title, noun, kind, search, choices, row, create, about, idOf = (item) => item.ID }) {
  const { query } = useRoute();
  const result = useLive(url`/v1/acl/${kind}?dc=${dc}`);
  const link = (item) => html`<li key=${idOf(item)}>
    <a class="row access" href=${address(dc, "acls", kind, idOf(item))}>${row(item)}</a></li>`;
  const list = (all) => {
    if (!all?.length) return html`<${Nothing} result=${result} title=${`No ${title.toLowerCase()}`}>${about}<//>`;
    const matching = select(all.map(withoutMark), query, { search, choices, orders: ORDERS });
    return html`<${Filters} placeholder=${`Search ${title.toLowerCase()}`} choices=${choices} search=${search}
      count=${matching.length} />${
        matching.length
          ? html`<${List} items=${matching} row=${link} />`
          : html`<${Nothing} title="Nothing matches">Change the search.<//>`
      }`;
  };
  const count = result.data?.length;
  return html`<${Heading} title=${title} note=${count > 0 && plural(count, noun, title.toLowerCase())}>
    ${create && !result.error && html`<${Create} dc=${dc} to=${address(dc, "acls", kind, "create")}>${create}<//>`}<//>
    <${LoadedOrAdvice} of=${result} what=${title}>${list}<//>`;
}

// The API responds with 403 for a token that is not there, and 404 for other objects.
export const isMissingToken = (error) => /^token (does not exist|has expired)/.test(error?.message);

// The result for an object with an ID. What is no ID belongs to none: the API would call it an error.
// An object that was deleted while it was edited is like a new one with its fields, and has "deleted": {id, expires}.
export function useStored(dc, what, id, options) {
  const isID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(id);
  const result = useLive(isID && url`/v1/acl/${what}/${id}?dc=${dc}`, { ...options, inForm: true });
  if (id === "create") return { data: {} };
  if (isID && result.data !== null && !isMissingToken(result.error)) return result;
  return { data: changesOf(`${dc} ${what} ${id}`).ifDeleted || null };
}

// What the page of one object shows, by a function, once it is read. of: its result, and others that the page needs.
export const Stored = ({ dc, kind, what, of, children }) =>
  html`<${Loaded} of=${of} what=${`The ${what}`}>${(item, ...more) =>
    item
      ? children(item, ...more)
      : html`<${Empty} title=${`There is no such ${what}`}>It may have been
    deleted. <a href=${address(dc, "acls", kind)}>See the others</a><//>`}<//>`;

// The tokens or roles that use an object. by: the parameter of the API that selects them, such as "policy".
export function Users({ dc, kind, by, id }) {
  const { data, error } = useLive(url`/v1/acl/${kind}?dc=${dc}&${by}=${id}`, { polls: true });
  if (data === undefined) return error ? "not known" : "…";
  if (!data?.length) return "none";
  const link = (item) => html`<a class="tag" href=${address(dc, "acls", kind, item.ID || item.AccessorID)}>
    ${item.Name || nameOfToken(item)}</a>`;
  return html`<span class="tags">${sortedByName(data).slice(0, USERS_MAX).map(link)}
    ${data.length > USERS_MAX && html`<span class="soft">and ${plural(data.length - USERS_MAX, "other")}</span>`}</span>`;
}
