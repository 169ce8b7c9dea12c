// Which requests the conditions of routes and of permissions match. These functions know nothing of the page.

function coversPath(earlier, later) {
  if (earlier.PathPrefix === "/" || !(earlier.PathPrefix || earlier.PathExact || earlier.PathRegex)) return true;
  if (later.CaseInsensitive && !earlier.CaseInsensitive) return false;
  if (earlier.PathRegex) return earlier.PathRegex === later.PathRegex;
  const spelt = (path = "") => (earlier.CaseInsensitive ? path.toLowerCase() : path);
  if (earlier.PathExact) return spelt(earlier.PathExact) === spelt(later.PathExact);
  return spelt(later.PathPrefix || later.PathExact).startsWith(spelt(earlier.PathPrefix));
}

const isAmong = (some, all) =>
  (some || []).every((one) => (all || []).some((other) => JSON.stringify(one) === JSON.stringify(other)));

// Whether the earlier conditions surely match each request that the later ones match. Both are the "HTTP" of a route's
// match or of a permission. Without later ones, whether they match every request.
export function covers(earlier = {}, later = {}) {
  return (
    coversPath(earlier, later) &&
    (!earlier.Methods?.length || (later.Methods?.length > 0 && isAmong(later.Methods, earlier.Methods))) &&
    isAmong(earlier.Header, later.Header) &&
    isAmong(earlier.QueryParam, later.QueryParam)
  );
}
