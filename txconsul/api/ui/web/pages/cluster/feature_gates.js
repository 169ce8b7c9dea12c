// The feature gates that are set in a datacenter. Nothing is shown if there are none.
import { html } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { Table } from "./cluster_parts.js";

const COLUMNS = [["Gate"], ["Setting"], ["Effect"]];

const Gate = ({ gate }) => html`<tr>
  <th scope="row"><strong>${gate.Name}</strong></th>
  <td>${gate.DesiredEnabled ? "enabled" : "disabled"}</td>
  <td>${gate.Reason.replaceAll("-", " ")}</td></tr>`;

function Gates({ dc }) {
  const { data } = useLive(url`/v1/operator/features?dc=${dc}`);
  const gates = data?.filter((gate) => gate.Source !== "registry-default");
  return (
    gates?.length > 0 &&
    html`<section><h2>Feature gates</h2>
      <${Table} columns=${COLUMNS} kind="gates">${gates.map((gate) => html`<${Gate} key=${gate.Name} gate=${gate} />`)}<//></section>`
  );
}

// Only a leader of txconsul is asked for them.
export function FeatureGates({ dc, summary }) {
  const leader = summary?.Servers?.find((server) => server.Name === summary.Leader);
  return Boolean(leader?.Version?.startsWith("txconsul")) && html`<${Gates} dc=${dc} />`;
}
