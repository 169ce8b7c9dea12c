"""A write of a config entry compiles only the chains that it touches, with the results of checking them all."""

from random import Random
from typing import Any

from tests import seeds, slow
from tests.state.mesh.entries import EntriesTestCase
from txconsul.connect import discovery_chain
from txconsul.connect.chain_config_entries import CHAIN_KINDS, entries_of_chain
from txconsul.connect.discovery_chain import Chain
from txconsul.errors import InvalidRequest
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.state.mesh.config_entry_validation import EntriesAfterChange
from txconsul.state.schema.chain_summaries import export_problem, exported_names, has_permissions

BY_PATH = [{"Name": "web", "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/api"}}]}]
#: Mostly in lower case: a name in another case lets an invalid chain into the state.
NAMES = "abcdabcdabcdAB"
PROTOCOLS = ("http", "http", "http", "grpc", "tcp", "")


def random_entry(rng: Random) -> Any:
    """Return an entry of a kind that matters to chains, or of one that does not."""
    name, other, protocol = rng.choice(NAMES), rng.choice(NAMES), rng.choice(PROTOCOLS)
    resolver = rng.choice(
        [
            {"Redirect": {"Service": other}},
            {"Redirect": {"Service": other, "Datacenter": "dc2"}},
            {"Failover": {"*": {"Service": other}}},
            {"Failover": {"*": {"Datacenters": ["dc2"]}}},
            {"Subsets": {"v1": {}}},
        ]
    )
    to = {"Service": other, **rng.choice([{}, {}, {"ServiceSubset": "v1"}])}
    listener = {"Port": 80, "Protocol": protocol, "Services": [{"Name": other}]}
    exports = [{"Name": rng.choice((other, "*")), "Consumers": [{"Peer": "west"}]}]
    kind, fields = rng.choice(
        [
            ("service-defaults", {"Protocol": protocol, "ExternalSNI": rng.choice(("", "", "", "x.example"))}),
            ("service-defaults", {"Protocol": protocol}),
            ("proxy-defaults", {"Name": "global", "Config": {"protocol": protocol}}),
            ("service-resolver", resolver),
            ("service-resolver", resolver),
            ("service-router", {"Routes": [{"Destination": to}]}),
            ("service-splitter", {"Splits": [{"Weight": 100, **to}]}),
            ("service-intentions", {"Sources": BY_PATH}),
            ("service-intentions", {"Sources": [{"Name": "web", "Action": "deny"}]}),
            ("ingress-gateway", {"Name": "in", "Listeners": [listener]}),
            ("exported-services", {"Name": "default", "Services": exports}),
            ("terminating-gateway", {}),
        ]
    )
    return entry_from({"Kind": kind, "Name": name, **fields}).normalize()


def is_accepted(change: EntriesAfterChange) -> bool:
    """Consul's rules, which compile the chains of all intentions for most kinds."""
    after: Any = change.after
    chained = {entry.name for kind in CHAIN_KINDS for entry in change.present(KINDS[kind])}
    listed = exported_names(change.read("exported-services", "default"))
    exported = listed - {"*"}
    if "*" in listed:
        exported |= chained | {change.name} if after else chained - {change.name}
    if change.kind == "exported-services":
        return not any(export_problem(entries_of_chain(name, change.read)) for name in exported)
    services, gateways, intentions = set(), [], change.present(KINDS["service-intentions"])
    if change.kind in ("service-intentions", "ingress-gateway"):
        if after is None:
            return True
        gateways, intentions = ([], [after]) if change.kind == "service-intentions" else ([after], [])
    elif change.kind == "proxy-defaults":
        services, gateways = chained, change.present(KINDS["ingress-gateway"])
    else:
        sources = change.entries_routing_to(change.name)
        services = {change.name, *(entry.name for entry in sources if entry.KIND in CHAIN_KINDS)}
        gateways = [entry for entry in sources if entry.KIND == "ingress-gateway"]
    services |= {entry.name for entry in intentions}
    services |= {name for gateway in gateways for name in gateway.related_services}
    try:
        chains = {name: Chain(name, change.read) for name in services}
        for name in services & exported:
            if export_problem(chains[name].entries):
                return False
            if chains[name].protocol not in HTTP_LIKE and identities(chains[name]) - identities(
                Chain(name, change.read_before)
            ):
                return False
    except InvalidRequest:
        return False
    for listener in [listener for gateway in gateways for listener in gateway.listeners]:
        chain = chains[listener.services[0].name]
        is_lenient = listener.protocol == "tcp" and chain.start.startswith("resolver:")
        if chain.protocol != listener.protocol and not (is_lenient and change.kind != "ingress-gateway"):
            return False
    return all(chains[entry.name].protocol in HTTP_LIKE for entry in intentions if has_permissions(entry))


def identities(chain: Chain) -> set[tuple[str, str, str]]:
    """Return the services that a chain's requests go to, without failover."""
    failovers = [node.resolver.failover for node in chain.nodes.values() if node.resolver]
    others = {id for failover in failovers if failover for id in failover.targets or ()}
    return {(to.service, to.datacenter, to.peer) for id, to in chain.targets.items() if id not in others}


class ChainSummariesTests(EntriesTestCase):
    """See L{txconsul.state.schema.chain_summaries}."""

    @slow
    def test_sameResults(self) -> None:
        """Random writes and deletions are accepted and refused as if all chains were compiled each time."""
        results = set()
        for seed in seeds("chain-summaries", 150, sample=15):
            self.setUp()
            rng, tables = Random(seed), self.it.store.tables
            for step in range(80):
                entry, deleted = random_entry(rng), rng.random() < 0.2
                if deleted and self.entries.get(entry.KIND, entry.entry_name) is None:
                    continue
                expected = is_accepted(EntriesAfterChange(tables, entry, deleted=deleted))
                request = ConfigEntryRequest(op="delete" if deleted else "upsert", entry=entry)
                result = self.it.apply(Command.CONFIG_ENTRY, request)
                self.assertEqual(not isinstance(result, InvalidRequest), expected, (seed, step, request, result))
                results.add((expected, bool(tables.chain_summaries.invalid)))
        self.assertEqual(len(results), 4)

    def test_invalidChainStored(self) -> None:
        """As in Consul, an invalid chain with intentions makes unrelated writes fail until it is repaired."""
        self.put("service-defaults", "api", Protocol="http")
        self.put("service-intentions", "api", Sources=BY_PATH)
        self.put("service-defaults", "API", Protocol="tcp")
        problem = 'service "api" has protocol "tcp", which is incompatible with L7 intentions permissions'
        self.refused(problem, "service-defaults", "other")
        self.put("service-defaults", "api", Protocol="http")
        self.put("service-defaults", "other")

    def test_onlyTouchedChains(self) -> None:
        """
        Writing config entries of various kinds compiles only the discovery chains of the services that are written or
        that route to them, not those of all 30 services with routers.
        """
        self.put("proxy-defaults", "global", Config={"protocol": "http"})
        for number in range(30):
            self.put("service-router", f"s{number}", Routes=[{"Destination": {"Service": f"t{number}"}}])
            self.put("service-intentions", f"s{number}", Sources=BY_PATH)
        compiled: set[str] = set()

        def record(service: str, read: Any) -> Any:
            compiled.add(service)
            return entries_of_chain(service, read)

        self.patch(discovery_chain, "entries_of_chain", record)
        self.put("service-resolver", "t1", ConnectTimeout="3s")
        self.put("service-defaults", "other", Protocol="grpc")
        self.put("proxy-defaults", "global", Config={"protocol": "http2"})
        self.put("exported-services", "default", Services=[{"Name": "*", "Consumers": [{"Peer": "west"}]}])
        listener = {"Port": 80, "Protocol": "http2", "Services": [{"Name": f"s{number}"} for number in range(30)]}
        self.put("ingress-gateway", "in", Listeners=[listener])
        self.put("service-defaults", "s2", Protocol="http2")
        self.put("terminating-gateway", "out")
        self.assertEqual(compiled, {"s1", "t1", "s2", "other"})
