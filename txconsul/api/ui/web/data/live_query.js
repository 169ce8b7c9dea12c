// One path of the API that is followed: by blocking queries, by polling, or in an outage by stale reads.
import { APIError, LIMIT_SECONDS, last, parseBody, send, withQuery } from "./api.js";
import { OUT_OF_REACH, outage, probeNeedsConnection, probeNow, timeOfData } from "./connection.js";
import { homeDatacenter } from "../options.js";
import { countAsBlocking, mayBlock } from "./request_slots.js";
import { followsChanges } from "../settings.js";
import { Signal } from "../signal.js";
import { storedToken } from "./token.js";

const WAIT_SECONDS = 45; // of a blocking query; many proxies end a request after 60
const POLL_SECONDS = 10;
const INSTEAD_OF_BLOCKING_SECONDS = 3; // where there is no connection for a blocking query
const THROTTLE_SECONDS = 0.25; // between two changes, so that quick ones do not keep the page busy
const RETRY_SECONDS = 2; // after an error; it doubles with each
const RETRY_SECONDS_MAX = 30;
const OLD_SECONDS = 60; // for a user who has turned updates off
const TOO_MANY_REQUESTS = 429;
// The agent may be able to respond to these without servers.
const OF_THE_AGENT = /^\/v1\/(agent|txconsul)\//;
// A server of Consul logs an error for each such request, so after a 404 it is repeated only rarely.
const NOT_OF_CONSUL = /^\/v1\/txconsul\/(health\/|timeline|datacenters)/;
export const NOT_OF_CONSUL_SECONDS = 600;

const queryOf = (path) => new URLSearchParams(path.split("?")[1]);

// The outage, if it concerns a path.
export function outageFor(path) {
  const { cause, dc } = outage.value || {};
  const concerns = cause === "agent" || cause === "servers" || dc === (queryOf(path).get("dc") || homeDatacenter);
  return concerns ? outage.value : null;
}

export function allowingStale(path) {
  const query = queryOf(path);
  return query.has("stale") || query.has("consistent") ? path : withQuery(path, "stale");
}

export function isFiltered(headers) {
  // Consul does not tell anonymous requests that something was left out.
  const anonymous = !storedToken() && headers.get("X-Consul-Default-Acl-Policy") === "deny";
  return anonymous || headers.get("X-Consul-Results-Filtered-By-ACLs") === "true";
}

export class LiveQuery {
  users = new Set(); // the options of each component that shows it
  #index = 0;
  #errors = 0;
  #stopped = false;
  #blocks = false;
  #request = null; // the AbortController of the request that is under way
  #endPause = () => {};
  #refreshes = false;
  #isHeld = false; // until the probe has its connection
  #ageTimer = 0;

  // earlier: {result, time}, from when the path was last shown.
  constructor(path, earlier) {
    this.path = path;
    this.result = new Signal(earlier?.result || {});
    this.time = earlier?.time ?? null; // up to when the result is known to have all changes
  }

  async run() {
    this.markIfOld();
    while (!this.#stopped) {
      this.#refreshes = false;
      this.#isHeld = probeNeedsConnection.value;
      const seconds = document.hidden || this.#isHeld ? Infinity : await this.#readOnce();
      if (seconds && !this.#refreshes && !this.#stopped) await this.#pause(seconds);
    }
  }

  // Another component shows it. A pause that is too long for that one ends.
  join(options) {
    const before = this.#every;
    this.users.add(options);
    if (this.#every < before) this.#endPause();
  }

  stop() {
    this.#stopped = true;
    clearTimeout(this.#ageTimer);
    this.restart();
  }

  // Give up the request that is under way, and read again.
  restart() {
    if (this.#blocks) this.#confirmByProbe();
    this.#request?.abort();
    this.refresh();
  }

  // Read again without a pause. A blocking query goes on: it returns by itself if something has changed.
  refresh() {
    this.#refreshes = true;
    this.#endPause();
  }

  frontWindowChanged() {
    if (this.#blocks) this.restart();
    else if (this.#index) this.refresh();
  }

  // Meanwhile the agent may have been replaced by one with lower indexes, for which a blocking query would wait.
  visibilityChanged() {
    this.#index = 0;
    this.restart();
  }

  connectionNeedChanged() {
    if (this.#request || this.#isHeld) this.restart();
  }

  // A request that the agent can finish by itself is not given up.
  outageChanged() {
    this.#index = 0;
    if (OF_THE_AGENT.test(this.path) && !this.#blocks && outage.value?.cause !== "agent") this.refresh();
    else this.restart();
    this.markIfOld();
  }

  get #seconds() {
    return Math.max(...[...this.users].map((options) => options.seconds ?? LIMIT_SECONDS));
  }

  get #every() {
    const chosen = Math.min(...[...this.users].map((options) => options.every ?? POLL_SECONDS));
    return Math.max(chosen, THROTTLE_SECONDS);
  }

  // A blocking query would have returned a change, as long as everything responded.
  #confirmByProbe() {
    this.time = Math.max(this.time, last.goodProbe);
  }

  #pause(seconds) {
    return new Promise((done) => {
      const timer = seconds < Infinity ? setTimeout(done, seconds * 1000) : 0;
      this.#endPause = () => {
        clearTimeout(timer);
        done();
      };
    });
  }

  // Returns the seconds until the next read.
  async #readOnce() {
    const during = outageFor(this.path);
    if (during?.cause === "agent" || (OUT_OF_REACH.includes(during?.cause) && !OF_THE_AGENT.test(this.path))) {
      this.#showFailure(new APIError(0, `${during.title}.`), during);
      return Infinity;
    }
    this.#request = new AbortController();
    const { signal } = this.#request;
    this.#blocks = Boolean(this.#index) && !during && mayBlock();
    try {
      const response = await this.#send(signal, during);
      const text = await response.text();
      return signal.aborted ? 0 : this.#onResponse(response.headers, () => parseBody(text), during);
    } catch (error) {
      return signal.aborted ? 0 : this.#onError(error, during);
    } finally {
      this.#blocks = false;
      this.#request = null;
    }
  }

  #send(signal, during) {
    if (!this.#blocks) return send(during ? allowingStale(this.path) : this.path, { signal, seconds: this.#seconds });
    const path = withQuery(this.path, `index=${this.#index}&wait=${WAIT_SECONDS}s`);
    return countAsBlocking(() => send(path, { signal, seconds: WAIT_SECONDS + this.#seconds, isStrict: true }));
  }

  #onResponse(headers, decode, during) {
    const isStale = Boolean(during) && headers.has("X-Consul-KnownLeader");
    const polls = during || [...this.users].some((options) => options.polls);
    const index = polls ? 0 : Number(headers.get("X-Consul-Index")) || 0;
    const time = isStale ? timeOfData(headers) : Date.now();
    if (!index || index !== this.#index) {
      this.result.set({ data: decode(), filtered: isFiltered(headers), stale: isStale ? { time } : null });
    }
    this.time = time;
    this.#index = index;
    this.#errors = 0;
    clearTimeout(this.#ageTimer);
    if (!followsChanges()) {
      this.#index = 0;
      this.#ageTimer = setTimeout(() => this.#markAsOld(), OLD_SECONDS * 1000);
      return Infinity;
    }
    if (!index) return this.#every;
    return this.#blocks || mayBlock() ? THROTTLE_SECONDS : INSTEAD_OF_BLOCKING_SECONDS;
  }

  #onError(error, during) {
    this.#index = 0;
    if (error.status === 404) {
      const seconds = this.#onResponse(error.headers, () => null, during);
      this.#index = 0;
      return Math.max(seconds, NOT_OF_CONSUL.test(this.path) ? NOT_OF_CONSUL_SECONDS : this.#every);
    }
    const isRefusal = error.status >= 400 && error.status < 500 && error.status !== TOO_MANY_REQUESTS;
    if (error.isOfUnknownToken && [...this.users].some((options) => options.inForm)) this.#showFailure(error, during);
    else if (isRefusal) this.result.set({ error });
    else if (this.#blocks) {
      // A proxy may have ended it. The next read tells.
      this.#confirmByProbe();
      return THROTTLE_SECONDS;
    } else {
      this.#showFailure(during && !error.status ? new APIError(0, `${during.title}.`) : error, during);
      if (!during) probeNow();
    }
    return Math.min((isRefusal ? POLL_SECONDS : RETRY_SECONDS) * 2 ** this.#errors++, RETRY_SECONDS_MAX);
  }

  // Data that have been read stay on the page, and are marked as old. An error is shown with them if it is repeated.
  #showFailure(error, during) {
    const { data, filtered } = this.result.value;
    const stale = { time: this.time, error: during || !this.#errors ? null : error };
    this.result.set(data === undefined ? { error } : { data, filtered, stale });
  }

  // In an outage, until the next read has told more.
  markIfOld() {
    if (outageFor(this.path)) this.#markAsOld();
  }

  #markAsOld() {
    const result = this.result.value;
    if (result.data !== undefined && !result.stale) this.result.set({ ...result, stale: { time: this.time } });
  }
}
