// When tokens were last used, and what is not known about that.
import { html, useEffect, useState } from "../../vendor/preact-htm.js";
import { url, write } from "../../data/api.js";
import { now } from "../../data/clock.js";
import { followsChanges } from "../../settings.js";
import { Ago, Elapsed, dateOf } from "../../time.js";

const PAGE = 500; // as many as the agent takes in one request
const REFRESH_MS = 15000; // for each of these requests
const DAY_MS = 86400 * 1000;

// {uses: Map by accessor ID, since, gaps}; {error} if it is not known; null until then.
export function useTokenUse(dc, tokens) {
  const [result, setResult] = useState(null);
  const [round, setRound] = useState(0);
  useEffect(() => {
    if (!result) return undefined;
    const readAgain = () => {
      if (document.hidden || !followsChanges()) return;
      clearInterval(timer); // until the next result
      setRound((before) => before + 1);
    };
    const timer = setInterval(readAgain, REFRESH_MS * Math.ceil((tokens?.length || 1) / PAGE));
    return () => clearInterval(timer);
  }, [result]);
  useEffect(() => {
    let current = true;
    const load = async () => {
      const [uses, gaps] = [new Map(), new Set()];
      let since = null;
      for (let start = 0; current && start < tokens.length; start += PAGE) {
        const AccessorIDs = tokens.slice(start, start + PAGE).map((token) => token.AccessorID);
        const page = await write("POST", url`/v1/txconsul/acl/token-use?dc=${dc}`, { AccessorIDs }, { changes: false });
        for (const use of page.Tokens || []) uses.set(use.AccessorID, use);
        for (const gap of page.Gaps || []) gaps.add(gap);
        since = page.Since;
      }
      return { uses, since, gaps: [...gaps] };
    };
    if (tokens?.length)
      load()
        .catch((error) => ({ error }))
        .then((next) => current && setResult(next));
    return () => {
      current = false;
    };
  }, [dc, round, tokens?.length, tokens?.[0]?.AccessorID]);
  return result;
}

export function isUnused(known, token, days) {
  const since = dateOf(known?.uses?.get(token.AccessorID)?.UnusedSince);
  return Boolean(since) && now() - since >= days * DAY_MS;
}

export function LastUse({ known, token }) {
  if (!known) return "…";
  const use = known.uses?.get(token.AccessorID);
  if (!use) return "last use not known";
  if (use.LastUsed) return html`used <${Ago} time=${use.LastUsed} />${use.Exact ? "" : ", or later"}`;
  if (use.Exact) return "never used";
  if (use.UnusedSince) return html`unused for at least <${Elapsed} time=${use.UnusedSince} />`;
  return html`last use not known, none seen for <${Elapsed} time=${known.since} />`;
}

export const UseGaps = ({ known }) =>
  known?.gaps?.length ? html`<p class="soft below">Uses are not known for: ${known.gaps.join("; ")}.</p>` : null;
