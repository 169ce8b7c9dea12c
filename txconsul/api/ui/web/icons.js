// Line drawings of 20 by 20 units.
import { html } from "./vendor/preact-htm.js";

const PATHS = {
  brand: "M10 2.5 16.5 6.25v7.5L10 17.5 3.5 13.75v-7.5zM10 7.2 12.5 8.6v2.8L10 12.8 7.5 11.4V8.6z",
  menu: "M3 6h14M3 10h14M3 14h14",
  services: "M3 3h5.5v5.5H3zM11.5 3H17v5.5h-5.5zM3 11.5h5.5V17H3zM11.5 11.5H17V17h-5.5z",
  nodes: "M3 4h14v5H3zM3 11h14v5H3zM6 6.5h.01M6 13.5h.01",
  kv: "M9 10a3.2 3.2 0 1 0 0 .01M9 10h8M14 10v3M17 10v2.5",
  folder: "M3 5.5h5l1.5 2H17V16H3z",
  key: "M5 3h7l3 3v11H5z",
  intentions: "M3 7h13M12.5 3.5 16 7l-3.5 3.5M17 13H4M7.5 9.5 4 13l3.5 3.5",
  "acls/tokens": "M4 9h12v8H4zM7 9V6.5a3 3 0 0 1 6 0V9",
  "acls/policies": "M5 3h7l3 3v11H5zM8 9h4M8 12h4",
  "acls/roles": "M10 9.5a3 3 0 1 0-.01 0M4 17c0-3.3 2.7-5 6-5s6 1.7 6 5",
  "acls/auth-methods": "M10 2.5 16 5v5c0 4-2.7 6.3-6 7.5C6.7 16.3 4 14 4 10V5zM7.5 10l2 2 3.5-4",
  "overview/server-status": "M3 10h3.5l2-6 3 12 2-6H17",
  overview: "M4.3 15.5a7.5 7.5 0 1 1 11.4 0M10 11l3-4M10 11h.01",
  members:
    "M10 6.5a2 2 0 1 0-.01 0M4.5 16.5a2 2 0 1 0-.01 0M15.5 16.5a2 2 0 1 0-.01 0M9 6.5l-3.5 6M11 6.5l3.5 6M6.5 14.5h7",
  datacenters: "M10 17.5a7.5 7.5 0 1 0-.01 0M2.5 10h15M10 2.5c-4 4-4 11 0 15M10 2.5c4 4 4 11 0 15",
  requests: "M4 16v-4M8 16V5M12 16V8.5M16 16v-5.5",
  config: "M7 3.5C4 3.5 6.5 10 3 10c3.5 0 1 6.5 4 6.5M13 3.5c3 0 .5 6.5 4 6.5-3.5 0-1 6.5-4 6.5",
  history: "M10 17.5a7.5 7.5 0 1 0-.01 0M10 5.5V10l3 2",
  settings: "M3 6h7M14 6h3M3 14h3M10 14h7M12 4v4M8 12v4",
  peers: "M8.5 6H6a4 4 0 0 0 0 8h2.5M11.5 6H14a4 4 0 0 1 0 8h-2.5M7 10h6",
};

export const Icon = ({ name }) => html`<svg class="icon" viewBox="0 0 20 20" aria-hidden="true">
  <path d=${PATHS[name]} /></svg>`;
