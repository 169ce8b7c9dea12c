// Estimated round-trip times from one node to the others, by their network coordinates.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { useLive } from "../live.js";
import { Empty, Facts, Loaded } from "../parts.js";

// Seconds, as Vivaldi coordinates define them.
function distance(a, b) {
  const plain = Math.hypot(...a.Vec.map((component, i) => component - b.Vec[i])) + a.Height + b.Height;
  const adjusted = plain + a.Adjustment + b.Adjustment;
  return adjusted > 0 ? adjusted : plain;
}

const shown = (seconds) => `${(seconds * 1000).toFixed(2)} ms`;

export function RoundTrips({ dc, node }) {
  const coordinates = useLive(url`/v1/coordinate/nodes?dc=${dc}`);
  return html`<${Loaded} of=${coordinates} what="Round-trip times">${(all) => {
    const own = all?.find((entry) => entry.Node === node);
    const others = own ? all.filter((entry) => entry.Node !== node && entry.Segment === own.Segment) : [];
    if (!others.length)
      return html`<${Empty}
      title="No round-trip times">They need two nodes that have been in the cluster for a while.<//>`;
    const times = others.map((entry) => [entry.Node, distance(own.Coord, entry.Coord)]).sort((a, b) => a[1] - b[1]);
    const median = times[Math.floor((times.length - 1) / 2)][1];
    return html`<${Facts} facts=${[
      ["Lowest", shown(times[0][1])],
      ["Median", shown(median)],
      ["Highest", shown(times.at(-1)[1])],
    ]} />
      <section><h2>To each node</h2><${Facts} facts=${times.map(([name, time]) => [name, shown(time)])} /></section>`;
  }}<//>`;
}
