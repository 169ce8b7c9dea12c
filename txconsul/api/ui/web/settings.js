// What the user has chosen for this browser.
import { keep, load } from "./storage.js";

const COLOURS = "txconsul:colours"; // "light", "dark", or "" for those of the system
const CLIENT = "consul:client"; // where Consul's UI keeps whether it follows changes

export const colours = () => load("localStorage", COLOURS) || "";

export function setColours(value) {
  keep("localStorage", COLOURS, value);
  document.documentElement.dataset.theme = value;
}

export const followsChanges = () => load("localStorage", CLIENT)?.blocking !== false;
export const setFollowsChanges = (blocking) => keep("localStorage", CLIENT, { blocking });
