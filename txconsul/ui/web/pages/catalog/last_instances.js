// The warning before a service loses the last instance that gets requests.
import { url } from "../../data/api.js";
import { servingOf } from "../../data/diagnosis.js";
import { readEvenIfStale } from "../../data/live.js";
import { ROWS_MAX, healthByChecks, healthByName } from "../../health.js";
import { plural } from "../../parts.js";

const NAMES_MAX = 5;

async function readHealth(dc) {
  try {
    return healthByName((await readEvenIfStale(url`/v1/txconsul/health/failing?dc=${dc}&limit=${ROWS_MAX}`)).Services);
  } catch (error) {
    if (error.status !== 404) throw error;
    return healthByChecks(await readEvenIfStale(url`/v1/health/state/critical?dc=${dc}`));
  }
}

// The names of the services that get requests only at these instances.
async function servedOnlyBy(dc, instances) {
  const names = instances
    .filter((instance) => ["passing", "warning"].includes(instance.status))
    .map(({ Service: service }) => service.Service.toLowerCase());
  if (!names.length) return [];
  const [all, healthOf] = await Promise.all([readEvenIfStale(url`/v1/internal/ui/services?dc=${dc}`), readHealth(dc)]);
  const isLast = (service) => {
    const affected = names.filter((name) => name === service.Name.toLowerCase()).length;
    const health = affected > 0 && healthOf(service);
    return affected > 0 && affected >= (health ? servingOf(health) : service.InstanceCount);
  };
  return all.filter((service) => !service.PeerName && isLast(service)).map((service) => service.Name);
}

// A sentence for the question before these instances stop getting requests; empty if others remain.
export async function warningAboutLast(dc, instances) {
  try {
    const names = await servedOnlyBy(dc, instances);
    const more = names.length > NAMES_MAX ? [plural(names.length - NAMES_MAX, "more service")] : [];
    const list = new Intl.ListFormat("en", { type: "disjunction" }).format([...names.slice(0, NAMES_MAX), ...more]);
    return list && `No other instance of ${list} gets requests.`;
  } catch (error) {
    return `It is not known whether other instances get requests: ${error.message}`;
  }
}
