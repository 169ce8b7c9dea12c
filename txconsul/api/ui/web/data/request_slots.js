// A browser opens six connections to a host, for all its windows together. One is left for the probe of connection.js.
// Only the window that was used last makes blocking queries. Other visible ones poll, and hidden ones read nothing.
import { Signal } from "../signal.js";

const SLOTS = 5;
const SLOTS_OF_OTHER_WINDOWS = 2;
const BLOCKING_MAX = 3;

const windows = new BroadcastChannel("txconsul:windows");
const queue = [];
let running = 0;
let blocking = 0;
let usedAt = 0;

export const isFrontWindow = new Signal(false);

function startNext() {
  while (queue.length && running < (isFrontWindow.value ? SLOTS : SLOTS_OF_OTHER_WINDOWS)) {
    running++;
    queue.shift()();
  }
}

// Run a request as soon as there is a connection for it.
export async function inSlot(signal, request) {
  signal.throwIfAborted();
  await new Promise((start, fail) => {
    queue.push(start);
    signal.addEventListener("abort", () => {
      if (queue.includes(start)) queue.splice(queue.indexOf(start), 1);
      fail(signal.reason);
    });
    startNext();
  });
  try {
    return await request();
  } finally {
    running--;
    startNext();
  }
}

export const mayBlock = () => isFrontWindow.value && blocking < BLOCKING_MAX;

export async function countAsBlocking(request) {
  blocking++;
  try {
    return await request();
  } finally {
    blocking--;
  }
}

function comeToFront() {
  if (document.hidden) return;
  usedAt = Date.now() + Math.random(); // no two windows have the same
  windows.postMessage({ usedAt });
  isFrontWindow.set(true);
  startNext();
}

function leaveFront() {
  if (isFrontWindow.value) windows.postMessage({ usedAt: null });
  isFrontWindow.set(false);
}

windows.onmessage = ({ data }) => {
  if (data.usedAt === null) comeToFront();
  else if (data.usedAt > usedAt) isFrontWindow.set(false);
};
document.addEventListener("visibilitychange", () => (document.hidden ? leaveFront() : comeToFront()));
addEventListener("focus", comeToFront);
addEventListener("pagehide", leaveFront);
comeToFront();
