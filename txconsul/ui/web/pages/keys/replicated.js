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

// name: of a key or a folder. Consul's servers copy no keys and respond with an error, so an error is not shown.
export function Replicated({ dc, name }) {
  const path = url`/v1/txconsul/kv/replication?dc=${dc}`;
  const { data } = useParts(path, (_, signal) => readEvenIfStale(path, { signal }));
  const replication = data?.[0]?.find((one) => covers(one, name));
  if (!replication) return null;
  const { SourceDatacenter } = replication;
  const source = sourceOf(replication, name);
  const to = keyAddress(SourceDatacenter, source, !source || source.endsWith("/") ? "" : "edit");
  const text = `This is a copy from the datacenter ${SourceDatacenter}. Changes here are undone within about a minute.`;
  return html`<div class="note warning"><span>${text} <a href=${to}>Open it in ${SourceDatacenter}</a></span></div>`;
}
