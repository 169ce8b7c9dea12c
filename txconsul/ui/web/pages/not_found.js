// The page for an unknown address.
import { html } from "../vendor/preact-htm.js";
import { Heading } from "../parts.js";
import { address } from "../router.js";

export const NotFound = ({ dc }) => html`<${Heading} title="There is no such page" />
  <p><a href=${address(dc)}>Go to the overview</a></p>`;
