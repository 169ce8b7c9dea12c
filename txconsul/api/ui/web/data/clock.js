// The time of the agent. Times in responses are compared with it, since the browser's clock may be wrong.

// The Date header has whole seconds, and the agent renews it once a second.
const DATE_AGE_MAX_MS = 3000;

let offset = 0; // stays 0 while the browser's clock agrees with the responses

// A time of the browser's clock as one of the agent's, in milliseconds.
export const atAgent = (time) => time + offset;

export const now = () => atAgent(Date.now());

// For a response that has just arrived. sentAt: when its request was sent, by the browser's clock.
export function adjustClock(headers, sentAt) {
  const date = Date.parse(headers.get("Date"));
  if (date > now() || date < atAgent(sentAt) - DATE_AGE_MAX_MS) offset = date - Date.now();
}
