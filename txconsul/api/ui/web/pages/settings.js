// Settings of this browser.
import { html, useState } from "../vendor/preact-htm.js";
import { tryNow } from "../data/live.js";
import { Heading } from "../parts.js";
import { colours, followsChanges, setColours, setFollowsChanges } from "../settings.js";

const COLOURS = [
  ["", "Those of the system"],
  ["light", "Light"],
  ["dark", "Dark"],
];

export function Settings() {
  const [chosen, choose] = useState(colours);
  const [follows, setFollows] = useState(followsChanges);
  return html`<${Heading} title="Settings" note="They stay in this browser." /><div class="card">
    <fieldset><legend>Colours</legend>${COLOURS.map(
      ([value, text]) => html`<label class="option" key=${value}>
      <input type="radio" name="colours" checked=${chosen === value}
        onChange=${() => {
          setColours(value);
          choose(value);
        }} /><span>${text}</span></label>`,
    )}</fieldset>
    <fieldset><legend>Changes</legend><label class="option"><input type="checkbox" checked=${follows}
      onChange=${(event) => {
        setFollowsChanges(event.target.checked);
        setFollows(event.target.checked);
        tryNow();
      }} />
      <span>Show changes at once <span class="soft">by blocking queries</span></span></label></fieldset></div>`;
}
