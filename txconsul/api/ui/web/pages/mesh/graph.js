// Boxes with edges between them. The boxes are HTML in a grid; the edges are drawn where the browser has put them.
import { html, useEffect, useRef, useState } from "../../vendor/preact-htm.js";
import { branches, curves, groupBy } from "./layout.js";

const BOX_WIDTH_MIN = 150; // where the columns would be narrower, there is only one
const INDENT = 40;
const ARROW = "M0 0l-8 -4.5v9z";
const DOT = "M0 0a4 4 0 1 0 -8 0a4 4 0 1 0 8 0z";
const BAR = "M-3 -7h3v14h-3z";

// The kinds of edges, each with a line of its own: its end, its sign, and its tone.
const KINDS = {
  open: [ARROW, "", ""],
  partial: [ARROW, "◐", "warning"],
  denied: [BAR, "⊘", "critical"],
  failing: [ARROW, "✕", "critical"],
  standby: [ARROW, "", ""],
  unknown: [DOT, "?", ""],
};

function Line({ kind, trunk, path, end: [x, y, degrees] }) {
  const [tip, , tone] = KINDS[kind];
  return html`${trunk && html`<path class="trunk" d=${trunk} />`}<g class=${`edge ${kind} ${tone}`}><path d=${path} />
    <path class="tip" d=${tip} transform=${`translate(${x} ${y}) rotate(${degrees})`} /></g>`;
}

function Label({ edge, at }) {
  if (!edge?.label || edge.quiet) return null;
  const [, sign, tone] = KINDS[edge.kind];
  return html`<span class=${`edge-label ${tone}`} style=${at && { left: at[0], top: at[1] }} aria-hidden="true">
    ${sign && `${sign}\u00a0`}${edge.label}</span>`;
}

// entries: [[kind, text], ...]
export const Legend = ({ entries }) =>
  html`<ul class="graph-legend" aria-label="Legend">${entries.map(
    ([kind, text]) => html`<li><svg width="40" height="16" aria-hidden="true">
      <${Line} kind=${kind} path="M0 8H38" end=${[39, 8, 0]} /></svg>${text}</li>`,
  )}</ul>`;

// What a screen reader says in place of the lines.
const Spoken = ({ edges = [], boxes }) =>
  html`<span class="graph-spoken">${edges.map(
    (edge) => ` Leads to ${boxes.get(edge.to).name}${edge.label ? `: ${edge.label}` : ""}.`,
  )}</span>`;

function measure(grid) {
  const boxes = [...grid.querySelectorAll("[data-box]")];
  return boxes.map((box) => [
    box.dataset.box,
    { left: box.offsetLeft, top: box.offsetTop, width: box.offsetWidth, height: box.offsetHeight },
  ]);
}

// The width of an element and the rectangles of its boxes, after each change.
function useMeasures(grid) {
  const [measures, setMeasures] = useState('{"width": 0, "rectangles": []}'); // as text, to notice that they are equal
  useEffect(() => {
    const update = () =>
      setMeasures(JSON.stringify({ width: grid.current.clientWidth, rectangles: measure(grid.current) }));
    const observer = new ResizeObserver(update);
    for (const element of [grid.current, ...grid.current.querySelectorAll("[data-box]")]) observer.observe(element);
    return () => observer.disconnect();
  });
  const { width, rectangles } = JSON.parse(measures);
  return { width, rectangles: new Map(rectangles) };
}

// arrange(narrow) returns {boxes, edges}. A box is {id, name, style, content}, with {column, width, row, span} in a wide
// graph and {depth, edge} in a narrow one, where it shows that edge's label. An edge is {from, to, kind, label}.
// The label of a quiet edge is only for screen readers.
export function Graph({ label, columns, gap, arrange }) {
  const grid = useRef();
  const { width, rectangles } = useMeasures(grid);
  const narrow = (width || innerWidth) < columns * BOX_WIDTH_MIN + (columns - 1) * gap;
  const { boxes, edges } = arrange(narrow);
  const byId = new Map(boxes.map((box) => [box.id, box]));
  const outgoing = groupBy(edges, (edge) => edge.from);
  const measured = edges.filter((edge) => rectangles.has(edge.from) && rectangles.has(edge.to));
  const lines = narrow ? branches(measured, rectangles) : curves(measured, rectangles, gap);
  const placeOf = ({ column, width = 1, row, span = 1, depth = 0 }) =>
    narrow
      ? { marginLeft: depth * INDENT }
      : { gridColumn: `${column + 1} / span ${width}`, gridRow: `${row + 1} / span ${span}` };
  const tracks = { gridTemplateColumns: `repeat(${columns}, minmax(0, 340px))`, columnGap: gap, "--gap": `${gap}px` };
  return html`<div class=${`graph ${narrow ? "narrow" : "wide"}`} style=${narrow ? {} : tracks} ref=${grid}
    role="group" aria-label=${label}>
    <svg aria-hidden="true">${lines.map((line) => html`<${Line} kind=${line.edge.kind} ...${line} />`)}</svg>
    ${boxes.map(
      (box) => html`<div key=${box.id} data-box=${box.id} class=${box.style} style=${placeOf(box)}>
        ${narrow && html`<${Label} edge=${box.edge} />`}${box.content}
        <${Spoken} edges=${outgoing.get(box.id)} boxes=${byId} /></div>`,
    )}
    ${!narrow && lines.map((line) => html`<${Label} edge=${line.edge} at=${line.label} />`)}</div>`;
}
