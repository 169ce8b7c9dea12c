// Estimated round-trip times from one node to the others, by their network coordinates.
import { html } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { List } from "../../list.js";
import { useLive } from "../../data/live.js";
import { Loaded, Nothing } from "../../parts.js";
import { address } from "../../router.js";

// Seconds, as Vivaldi coordinates define them.
function distance(a, b) {
  const plain = Math.hypot(...a.Vec.map((component, i) => component - b.Vec[i])) + a.Height + b.Height;
  const adjusted = plain + a.Adjustment + b.Adjustment;
  return adjusted > 0 ? adjusted : plain;
}

const shown = (seconds) => `${(seconds * 1000).toFixed(2)} ms`;

function Times({ dc, times }) {
  const [lowest, median, highest] = [0, Math.floor((times.length - 1) / 2), -1].map((at) => times.at(at)[1]);
  const row = ([name, time]) => html`<li key=${name}><a class="row distance" href=${address(dc, "nodes", name)}>
    <strong>${name}</strong><span><i style=${{ width: `${(100 * time) / highest}%` }}></i></span>
    <span>${shown(time)}</span></a></li>`;
  return html`<p class="soft below">Estimated from network coordinates. Lowest ${shown(lowest)} · Median ${shown(median)}
    ${" "}· Highest ${shown(highest)}</p><${List} items=${times} row=${row} />`;
}

export function RoundTrips({ dc, node }) {
  const coordinates = useLive(url`/v1/coordinate/nodes?dc=${dc}`);
  return html`<${Loaded} of=${coordinates} what="Round-trip times">${(all) => {
    const own = all?.find((entry) => entry.Node === node);
    const others = own ? all.filter((entry) => entry.Node !== node && entry.Segment === own.Segment) : [];
    if (!others.length)
      return html`<${Nothing} result=${coordinates}
      title="No round-trip times">They need two agents that have been in the cluster for a while.<//>`;
    const times = others.map((entry) => [entry.Node, distance(own.Coord, entry.Coord)]).sort((a, b) => a[1] - b[1]);
    return html`<${Times} dc=${dc} times=${times} />`;
  }}<//>`;
}
