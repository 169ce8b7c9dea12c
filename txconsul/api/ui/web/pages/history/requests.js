// Reads the history.
import { readEvenIfStale } from "../../data/live.js";

export const INTENTIONS = "service-intentions";

// parameters: those of the route; empty ones are left out. object: a row, of whose object only the changes are read.
export function readChanges(parameters, signal, object) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value));
  const name = object?.Kind === "key" ? object.ID : encodeURIComponent(object?.ID); // a key's ID is encoded already
  const ofObject = object ? `&kind=${object.Kind}&name=${name}` : "";
  return readEvenIfStale(`/v1/txconsul/history?${query}${ofObject}`, { signal });
}

// The parameters that select one write.
export const atIndex = (index) => ({ after: index - 1, before: index + 1 });

// Whether a row is the change of an object, and neither a gap nor a restore.
export const isChange = ({ Action }) => !["gap", "restore"].includes(Action);

export const identityOf = ({ Index, Time, Kind, ID }) => JSON.stringify([Index, Time, Kind, ID]);
