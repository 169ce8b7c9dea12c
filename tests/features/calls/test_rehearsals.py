"""Rehearsals name exactly the seen callers that a change then denies. Envoy's own rules are the judge."""

from itertools import product
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.features.calls.judging import PATHS, allowed_paths
from tests.features.calls.observing import ObservingCase
from txconsul.features.calls.verdicts import DestinationRules, IndexedEntry, effect_of
from txconsul.records.codec.json import from_json
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry
from txconsul.records.mesh.call_constants import DENIED, DEPENDS, PATH

SOURCES, DESTINATIONS = ("web", "cron", "shop", "mail"), ("db", "api", "cache")


def random_entry(random, name, *, has_permissions):
    """Return a random C{service-intentions} entry, which may have no sources."""

    def rule():
        if name == "*" or not has_permissions or random.random() < 0.5:
            return {"Action": random.choice(("allow", "deny"))}
        paths = random.sample(PATHS[:2], random.randint(1, 2))
        return {
            "Permissions": [{"Action": random.choice(("allow", "deny")), "HTTP": {"PathExact": one}} for one in paths]
        }

    sources = [{"Name": source, **rule()} for source in (*SOURCES, "*") if random.random() < 0.4]
    return {"Kind": "service-intentions", "Name": name, "Sources": sources}


def rules_of(entries, destination="db"):
    return DestinationRules(
        *(IndexedEntry(from_json(ServiceIntentionsConfigEntry, entries[name])) for name in (destination, "*"))
    )


class VerdictTests(SynchronousTestCase):
    @slow
    def test_permissions(self):
        """With permissions, a caller is named if it loses any request, and named as denied if it loses all."""
        effects = set()
        for seed in range(150):
            random = Random(seed)
            before = {name: random_entry(random, name, has_permissions=True) for name in ("db", "*")}
            after = before | {(name := random.choice(("db", "*"))): random_entry(random, name, has_permissions=True)}
            states = [(before, random.random() < 0.7), (after, random.random() < 0.7)]
            for source in SOURCES:
                old, new = (allowed_paths(one, source, "db", default_allows=allows) for one, allows in states)
                effect = effect_of(
                    *(rules_of(one).verdict(source, "", default_allows=allows) for one, allows in states)
                )
                self.assertEqual(effect == DENIED, bool(old) and not new, (seed, source))
                self.assertTrue(effect or old <= new, (seed, source))
                effects.add(effect)
        self.assertEqual(effects, {"", DENIED, DEPENDS})

    def test_jwt(self):
        """A new requirement of a JWT may cut off the allowed sources. One that stays as it is cuts off nobody."""
        plain = {"db": {"Name": "db", "Sources": [{"Name": "web", "Action": "allow"}]}, "*": {}}
        strict = {**plain, "db": {**plain["db"], "JWT": {"Providers": [{"Name": "login"}]}}}
        verdicts = [rules_of(one).verdict("web", "", default_allows=False) for one in (plain, strict)]
        self.assertEqual([effect_of(*pair) for pair in product(verdicts, repeat=2)], ["", DEPENDS, "", ""])

    def test_peer(self):
        """The intention of a peer's service does not count for a local one of the same name."""
        rules = rules_of(
            {"db": {"Name": "db", "Sources": [{"Name": "web", "Peer": "east", "Action": "allow"}]}, "*": {}}
        )
        self.assertEqual([rules.deciding("web", peer) for peer in ("east", "")], [("web", "db"), ()])

    def test_unnamedCaller(self):
        """The first deny may cut off a caller behind a mesh gateway that no intention can name, whomever it is for."""
        entries = ({"Name": "db", "Sources": [{"Name": "web", "Action": action}]} for action in ("allow", "deny"))
        before, after = (rules_of({"db": entry, "*": {}}) for entry in entries)
        for source, peer, expected in (
            ("spiffe://a.consul/gateway/mesh/dc/dc1", "", DEPENDS),
            ("spiffe://b.consul/ns/team/dc/dc1/svc/shop", "east", DEPENDS),
            ("spiffe://a.consul/ns/team/dc/dc1/svc/shop", "", ""),
            ("shop", "east", ""),
        ):
            verdicts = (rules.verdict(source, peer, default_allows=True) for rules in (before, after))
            self.assertEqual(effect_of(*verdicts), expected, source)


@slow
class ClusterTests(ObservingCase):
    def write(self, entry):
        if entry["Sources"]:
            self.ask("PUT", "/v1/config", entry)
        else:
            self.ask("DELETE", f"/v1/config/service-intentions/{entry['Name']}")

    def allowed(self, pairs):
        """Return the pairs that the servers allow now."""
        check = "/v1/connect/intentions/check?source={}&destination={}"
        return {pair for pair in pairs if self.ask("GET", check.format(*pair)).json()["Allowed"]}

    def assertExact(self, seed, policy):
        """Rehearse random changes, make them, and compare."""
        random, named_in_all = Random(seed), set()
        self.start(default_intention_policy=policy)
        seen = {pair for pair in product(SOURCES, DESTINATIONS) if random.random() < 0.7}
        for name in DESTINATIONS:
            self.serve(name)
            self.call(name, *(source for source, destination in sorted(seen) if destination == name))
        before = self.allowed(seen)
        for step in range(25):
            names = random.sample((*DESTINATIONS, "*"), random.randint(1, 2))
            entries = [random_entry(random, name, has_permissions=False) for name in names]
            calls = self.ask("POST", PATH, {"Entries": entries}).json()["Calls"]
            for entry in entries:
                self.write(entry)
            named, after = {(one["Source"], one["Destination"]) for one in calls}, self.allowed(seen)
            self.assertEqual(named, before - after, (seed, step))
            before, named_in_all = after, named_in_all | named
        self.assertGreater(len(named_in_all), 3)

    def test_defaultAllow(self):
        """Where the default allows, the named callers are exactly the seen ones that random changes then deny."""
        self.assertExact(1, "allow")

    def test_defaultDeny(self):
        """Where the default denies, the named callers are exactly the seen ones that random changes then deny."""
        self.assertExact(2, "deny")

    def test_agentsDefault(self):
        """The default policy of the destination's agent counts, also if that of the servers allows."""
        self.start()
        strict = self.cluster.add(server=False)
        strict.configuration |= {"default_intention_policy": "deny"}
        strict.start()
        self.cluster.advance(5)
        for name, at in ("db", strict.name), ("api", "client1"):
            self.intend("web", name)
            self.serve(name, at=at)
            self.call(name, "web")
        calls = self.ask("POST", PATH, {"Entries": [{"Name": "db"}, {"Name": "api"}]}).json()["Calls"]
        self.assertEqual([one["Destination"] for one in calls], ["db"])

    def test_onlyDeniedSoFar(self):
        """A caller that was denied, and has got an intention since, is named when that is deleted."""
        self.start(default_intention_policy="deny")
        self.serve("db")
        self.call("db", "cron", "shop", allowed=False)
        self.intend("cron", "db")
        calls = self.ask("POST", PATH, {"Entries": [{"Name": "db"}]}).json()["Calls"]
        self.assertEqual([one["Source"] for one in calls], ["cron"])
