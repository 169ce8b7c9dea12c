// The page for an unknown address.
import { html } from "../vendor/preact-htm.js";
import { Empty, Heading } from "../parts.js";
import { address } from "../router.js";

export const NotFound = ({ dc }) => html`<${Heading} title="Not found" />
  <${Empty} title="There is no such page">Check the address, or <a href=${address(dc)}>go to the overview</a>.<//>`;
