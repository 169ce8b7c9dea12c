// Where the boxes and edges of a graph are. These functions know nothing of the page.
// An edge is {from, to} with the IDs of two boxes. A rectangle is {left, top, width, height}.

const TRUNK_INSET = 14; // of the line below a box in a narrow graph, from its left side
const LABEL_ROOM = 92; // the straight part of an edge that has its label at one end
const PORT_GAP = 14; // at most, between the ends of edges at one box

export function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    if (!groups.has(keyOf(item))) groups.set(keyOf(item), []);
    groups.get(keyOf(item)).push(item);
  }
  return groups;
}

// The rows of a grid for a graph without cycles: ID → {row, span}, in reading order. A box stands beside the first one
// that leads to it, and is as high as the boxes beside it. So the cells that an edge skips are empty.
export function rowsOf(roots, edges) {
  const outgoing = groupBy(edges, (edge) => edge.from);
  const places = new Map();
  let next = 0;
  const visit = (id) => {
    if (places.has(id)) return;
    const place = { row: next };
    places.set(id, place);
    for (const edge of outgoing.get(id) || []) visit(edge.to);
    next = Math.max(next, place.row + 1);
    place.span = next - place.row;
  };
  roots.forEach(visit);
  return places;
}

// The same graph as an outline, for a narrow screen: a box is repeated below each box that leads to it.
// Returns [{id, path, depth, edge}]. A path identifies one copy, and the edge leads to it from its parent's path.
export function outlineOf(roots, edges) {
  const outgoing = groupBy(edges, (edge) => edge.from);
  const visit = (id, path, depth, edge) => [
    { id, path, depth, edge },
    ...(outgoing.get(id) || []).flatMap((next, i) =>
      visit(next.to, `${path}/${i}`, depth + 1, { ...next, from: path, to: `${path}/${i}` }),
    ),
  ];
  return roots.flatMap((id, i) => visit(id, `${i}`, 0));
}

const middleOf = (box) => box.top + box.height / 2;

// The height at which each edge meets the box at one of its ends. They are spread, in an order without crossings.
function ports(edges, rectangles, end, otherEnd) {
  const heights = new Map();
  for (const [id, group] of groupBy(edges, (edge) => edge[end])) {
    const box = rectangles.get(id);
    const gap = Math.min(PORT_GAP, (box.height - PORT_GAP) / group.length);
    group.sort((a, b) => middleOf(rectangles.get(a[otherEnd])) - middleOf(rectangles.get(b[otherEnd])));
    for (const [i, edge] of group.entries()) heights.set(edge, middleOf(box) + (i - (group.length - 1) / 2) * gap);
  }
  return heights;
}

// Edges from left to right: straight through skipped columns, then bent in the last gap, which is this wide.
// An edge's labelAt, "from" or "to", puts its label at that end.
// Returns [{edge, path, end: [x, y, degrees], label: [x, y]}].
export function curves(edges, rectangles, gap) {
  const starts = ports(edges, rectangles, "from", "to");
  const ends = ports(edges, rectangles, "to", "from");
  return edges.map((edge) => {
    const source = rectangles.get(edge.from);
    const [x0, y0] = [source.left + source.width, starts.get(edge)];
    const [x1, y1] = [rectangles.get(edge.to).left, ends.get(edge)];
    const bendStart = x1 - gap + (edge.labelAt === "from" ? LABEL_ROOM : 0);
    const bendEnd = x1 - (edge.labelAt === "to" ? LABEL_ROOM : 8);
    const middle = (bendStart + bendEnd) / 2;
    const path = `M${x0} ${y0}H${bendStart}C${middle} ${y0} ${middle} ${y1} ${bendEnd} ${y1}H${x1}`;
    const atEnds = { from: [x0 + LABEL_ROOM / 2 + 4, y0], to: [x1 - LABEL_ROOM / 2 - 8, y1] };
    return { edge, path, end: [x1, y1, 0], label: atEnds[edge.labelAt] || [middle, (y0 + y1) / 2] };
  });
}

// Edges in one column: a vertical trunk at the box that is less indented, and a branch to the other one.
// Returns [{edge, trunk, path, end}].
export function branches(edges, rectangles) {
  return edges.map((edge) => {
    const [source, target] = [rectangles.get(edge.from), rectangles.get(edge.to)];
    if (source.left < target.left) {
      const [x, y] = [source.left + TRUNK_INSET, middleOf(target)];
      const trunk = `M${x} ${source.top + source.height}V${y}`;
      return { edge, trunk, path: `M${x} ${y}H${target.left}`, end: [target.left, y, 0] };
    }
    const [x, y] = [target.left + TRUNK_INSET, middleOf(source)];
    return { edge, trunk: `M${x} ${y}V${target.top}`, path: `M${source.left} ${y}H${x}`, end: [x, y, 180] };
  });
}
