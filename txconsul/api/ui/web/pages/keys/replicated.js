// The warning for keys that the leader copies from another datacenter: it undoes what is changed here.
import { html } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { readEvenIfStale } from "../../data/live.js";
import { keyAddress } from "../../router.js";
import { useParts } from "./use_parts.js";

const sourceOf = ({ Prefix, Destination }, name) => Prefix + name.slice(Destination.length);

const covers = (replication, name) =>
  name.startsWith(replication.Destination) &&
  !replication.Exclude?.some((excluded) => sourceOf(replication, name).startsWith(excluded));

// {replications}, {error}, or {} while it is loading. Consul's servers copy no keys, and respond with an error.
export function useReplications(dc) {
  const path = url`/v1/txconsul/kv/replication?dc=${dc}`;
  const { data, error } = useParts(path, (_, signal) => readEvenIfStale(path, { signal }));
  if (/does not replicate keys/.test(error?.message)) return { replications: [] };
  return data ? { replications: data[0] || [] } : { error };
}

// The warning before keys get a new name. of: the result of useReplications.
export function ReplicatedTarget({ of: { replications, error }, name, isFolder }) {
  const found = replications?.find((one) => covers(one, name) || (isFolder && one.Destination.startsWith(name)));
  if (!found && !error) return null;
  const text = found
    ? `Keys that begin with "${found.Destination}" are replicated from the datacenter ${found.SourceDatacenter}.` +
      " Those that it does not have are deleted within about a minute, and their values are lost."
    : `It is not known whether replication from another datacenter would delete the new keys. ${error.message}`;
  return html`<p class="note warning" role="alert">${text}</p>`;
}

// name: of a key or a folder.
export function Replicated({ dc, name }) {
  const replication = useReplications(dc).replications?.find((one) => covers(one, name));
  if (!replication) return null;
  const { SourceDatacenter } = replication;
  const source = sourceOf(replication, name);
  const to = keyAddress(SourceDatacenter, source, !source || source.endsWith("/") ? "" : "edit");
  const text = `This is a copy from the datacenter ${SourceDatacenter}. Changes here are undone within about a minute.`;
  return html`<div class="note warning"><span>${text} <a href=${to}>Open it in ${SourceDatacenter}</a></span></div>`;
}
