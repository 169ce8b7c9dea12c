// Graphs of a service, from the metrics that its Envoy proxies send to Prometheus.
import { html, useEffect, useRef, useState } from "../../vendor/preact-htm.js";
import { read, url } from "../../data/api.js";
import { now } from "../../data/clock.js";
import { Loaded, Nothing } from "../../parts.js";

const SPAN_SECONDS = 15 * 60;
const STEP_SECONDS = 10;
const REFRESH_MS = 10000;
const CLOCK = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", hour12: false });

// The metrics of a service's public listener. prefix: the label that names the listener.
const from = (metric, prefix, dc, service, more = "") =>
  `sum(rate(${metric}{consul_source_service=${JSON.stringify(service)},` +
  `consul_source_datacenter=${JSON.stringify(dc)},${prefix}="public_listener"${more}}[5m]))`;

const requests = (dc, service, classes) =>
  from(
    "envoy_listener_http_downstream_rq_xx",
    "envoy_http_conn_manager_prefix",
    dc,
    service,
    `,envoy_response_code_class${classes}`,
  );
const bytes = (dc, service, way) => from(`envoy_tcp_downstream_cx_${way}_bytes_total`, "envoy_tcp_prefix", dc, service);

const GRAPHS = [
  {
    title: "Requests per second",
    lines: [
      ["Successes", "--good", (dc, service) => requests(dc, service, '!="5"')],
      ["Errors", "--bad", (dc, service) => requests(dc, service, '="5"')],
    ],
  },
  {
    title: "Bytes per second",
    lines: [
      ["Received", "--accent", (dc, service) => bytes(dc, service, "rx")],
      ["Sent", "--fair", (dc, service) => bytes(dc, service, "tx")],
    ],
  },
];

// A row of times and one row of values for each query, as uPlot takes them; null where there is no value.
async function fetchLines(queries) {
  const end = Math.floor(now() / 1000 / STEP_SECONDS) * STEP_SECONDS;
  const start = end - SPAN_SECONDS;
  const results = await Promise.all(
    queries.map((query) =>
      read(
        url`/v1/internal/ui/metrics-proxy/api/v1/query_range?query=${query}&start=${start}&end=${end}&step=${STEP_SECONDS}`,
      ),
    ),
  );
  const times = Array.from({ length: SPAN_SECONDS / STEP_SECONDS + 1 }, (_, i) => start + i * STEP_SECONDS);
  return [
    times,
    ...results.map(({ data }) => {
      const values = new Map((data.result[0]?.values || []).map(([time, value]) => [Math.round(time), Number(value)]));
      return times.map((time) => values.get(time) ?? null);
    }),
  ];
}

const colour = (name) => {
  const probe = document.body.appendChild(document.createElement("i"));
  probe.style.color = `var(${name})`;
  const computed = getComputedStyle(probe).color;
  probe.remove();
  return computed;
};

function Plot({ data, lines }) {
  const place = useRef();
  const plot = useRef();
  useEffect(() => {
    let current = true;
    const fit = () => plot.current?.setSize({ width: place.current.clientWidth, height: 220 });
    import("../../vendor/uplot.js").then(({ default: uPlot }) => {
      if (!current) return;
      const axis = { stroke: colour("--soft"), grid: { stroke: colour("--line"), width: 1 }, ticks: { show: false } };
      const times = { ...axis, values: (_, ticks) => ticks.map((tick) => CLOCK.format(tick * 1000)) };
      plot.current = new uPlot(
        {
          width: place.current.clientWidth,
          height: 220,
          axes: [times, { ...axis, size: 60 }],
          scales: { y: { range: (_, low, high) => [0, Math.max(high || 0, 1)] } },
          series: [{}, ...lines.map(([label, name]) => ({ label, stroke: colour(name), width: 2 }))],
        },
        data,
        place.current,
      );
    });
    addEventListener("resize", fit);
    return () => {
      current = false;
      removeEventListener("resize", fit);
      plot.current?.destroy();
    };
  }, []);
  useEffect(() => plot.current?.setData(data), [data]);
  return html`<div ref=${place}></div>`;
}

function Graph({ dc, service, graph: { title, lines } }) {
  const [result, setResult] = useState({});
  useEffect(() => {
    const load = () =>
      fetchLines(lines.map(([, , query]) => query(dc, service))).then(
        (data) => setResult({ data }),
        (error) => setResult({ error }),
      );
    load();
    const timer = setInterval(() => document.hidden || load(), REFRESH_MS);
    return () => clearInterval(timer);
  }, [dc, service]);
  return html`<section><h2>${title}</h2><${Loaded} of=${result} what="The graph">${(data) =>
    data.slice(1).some((line) => line.some((value) => value !== null))
      ? html`<div class="card"><${Plot} data=${data} lines=${lines} /></div>`
      : html`<${Nothing}
        title="No metrics">The Envoy proxies of ${service} have sent none in the last 15 minutes.<//>`}<//></section>`;
}

export const Graphs = ({ dc, service }) =>
  html`${GRAPHS.map(
    (graph) => html`<${Graph} key=${graph.title} dc=${dc}
  service=${service} graph=${graph} />`,
  )}`;
