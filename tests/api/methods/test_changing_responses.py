"""
Every read method, while random commands of all kinds change the state of one server.

A response always equals that of a server without caches. When it changes, its watch is called and its index rises, so
a blocking query returns. A returned response never changes, since watches at a server compare the next with it.
"""

from collections.abc import Iterator
from itertools import islice
from random import Random
from types import ModuleType
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from simulation.reads.read_check import WITHOUT_INDEX
from tests import seeds, slow
from tests.api.methods.command_samples import IDS, INGRESS, NODE_IDS, PEER, TERMINATING, Sample, entry
from tests.api.methods.following import TOKENS, Client, Server
from tests.api.methods.read_samples import FIELDS, requests
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.methods.mesh import implicit_upstreams
from txconsul.basics.steps import finish
from txconsul.door import long_reads
from txconsul.door.method_registry import Read
from txconsul.records.acl import objects as acl
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.requests import DCSpecificRequest, NodeSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.records.command import Command
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.state.catalog import instance_cache, list_cache, service_summaries
from txconsul.state.catalog import reads as catalog_reads
from txconsul.state.commands import COMMANDS
from txconsul.state.mesh import topology
from txconsul.state.schema import service_tags

#: The sizes of steps, and the sizes below which a read has no steps.
STEP_SIZES: dict[ModuleType, tuple[str, ...]] = {
    catalog_reads: ("FEW_ROWS", "_FEW_INSTANCES"),
    implicit_upstreams: ("_STEP_NAMES",),
    instance_cache: ("STEP_ROWS",),
    list_cache: ("STEP_NAMES",),
    long_reads: ("STEP_ROWS", "_SORTED_ROWS"),
    service_summaries: ("STEP_CHECKS",),
    service_tags: ("STEP_ROWS",),
    topology: ("_STEP_SERVICES",),
}


def use_small_steps(case: SynchronousTestCase) -> None:
    """Let long reads pause after each row."""
    for module, names in STEP_SIZES.items():
        for name in names:
            case.patch(module, name, 1)


def faults_after_writes(seed: int, batches: int = 25) -> Iterator[str]:
    """Repeat all requests after each batch of commands."""
    rng = Random(seed)
    server = Server(rng)
    server.write(rng.choice((20, 50, 80)))
    clients = [Client(server, method, request, rng.choice(TOKENS)) for method, request in requests()]
    for _ in range(batches):
        for client in clients:
            yield from [f"seed {seed}: {client}: {fault}, after {server.batch}" for fault in client.faults()]
        server.commands.reap_index_max = server.index
        server.write(rng.choice((1, 1, 1, 2, 3)))


def faults_of_second_reader(paused: Client, other: Client) -> Iterator[str]:
    """Another client sends the same request at each pause."""
    paused.change_response()  # so that the caches have work to do
    steps = paused.in_steps()
    try:
        while True:
            next(steps)
            yield from other.faults()
    except StopIteration as end:
        if end.value.value != paused.fresh().value:
            yield "the response that has paused differs from a fresh one"


def faults_of_writes(paused: Client, other: Client, rng: Random) -> Iterator[str]:
    """The state changes at each pause, or at some."""
    paused.change_response()
    steps, share = paused.in_steps(), rng.choice((0.2, 1.0))
    try:
        while True:
            next(steps)
            if rng.random() < share:
                paused.change_response()
            if rng.random() < 0.1:
                other.cached()
    except StopIteration as end:
        if paused.is_missed(end.value):
            yield "the response that has paused is outdated, but has the present index"
    yield from other.faults()


def faults_at_pauses(seed: int) -> Iterator[str]:
    """Run each long read in steps."""
    rng = Random(seed)
    server = Server(rng)
    server.write(60)
    for method, request in requests():
        server.commands.reap_index_max = server.index
        token = rng.choice(TOKENS)
        paused, other = Client(server, method, request, token), Client(server, method, request, token)
        if any(True for _ in paused.in_steps()):
            faults = [*faults_of_second_reader(paused, other), *faults_of_writes(paused, other, rng)]
            yield from [f"seed {seed}: {paused}: {fault}" for fault in faults]


@slow
class SampleTests(SynchronousTestCase):
    """The samples are complete."""

    def test_everyRead(self):
        """C{FIELDS} has sample requests for exactly the read methods that are not in C{WITHOUT_INDEX}."""
        reads = {name for name, method in METHODS.items() if isinstance(method, Read)}
        self.assertEqual(reads - WITHOUT_INDEX, set(FIELDS))

    def test_everyCommand(self):
        """The random writes produce every kind of command, except perhaps C{ACL_LEGACY} and C{SYSTEM_METADATA}."""
        server, made = Server(Random(0)), set()
        while len(made) < len(COMMANDS) - 2 and server.index < 5000:
            server.write()
            made.add(server.batch[0][0])
        self.assertLessEqual(set(COMMANDS) - made, {Command.ACL_LEGACY, Command.SYSTEM_METADATA})


def _register(node: str, name: str = "", id: str = "s1", rack: str = "a", **fields: Any) -> Sample:
    service = NodeService(id=id, service=name, **fields) if name else None
    ids = {"id": NODE_IDS[node.lower()], "node": node}
    return Command.REGISTER, RegisterRequest(**ids, address="10.0.0.1", node_meta={"rack": rack}, service=service)


def _import(name: str) -> Sample:
    proxy = ConnectProxyConfig(destination_service_name=name)
    service = NodeService(id=name, service=f"{name}-proxy", kind="connect-proxy", proxy=proxy, peer_name=PEER)
    return Command.REGISTER, RegisterRequest(node="n1", address="10.0.0.1", service=service, peer_name=PEER)


def _ingress(name: str) -> Sample:
    return entry("ingress-gateway", INGRESS, Listeners=[{"Port": 80, "Protocol": "http", "Services": [{"Name": name}]}])


def _policy(name: str) -> Sample:
    return Command.ACL_POLICY_SET, acl.ACLPolicyBatchSetRequest(policies=(acl.ACLPolicy(id=IDS[0], name=name),))


_GATEWAY = {"name": INGRESS, "kind": "ingress-gateway"}
_PROXY = {"name": "proxy", "kind": "connect-proxy", "proxy": ConnectProxyConfig(destination_service_name="web")}
_HTTP = entry("proxy-defaults", "global", Config={"protocol": "http"})
_CHECK = HealthCheck(node="n1", check_id="c1", status="passing", service_id="s1")
_LINKS = (acl.ACLLink(id=IDS[0]),)

#: Commands that a search finds only rarely. All requests are repeated after each.
HISTORIES: dict[str, list[Sample]] = {
    "a gateway's entry changes, and its instances get other names": [
        *(_HTTP, _register("n1", **_GATEWAY), _register("n2", **_GATEWAY), _register("n1", "web", "s2", port=80)),
        *(_ingress("db"), _ingress("web"), _register("n1", "api"), _register("n2", INGRESS), _register("n2", "db")),
    ],
    "a node gets other metadata, another spelling and another ID": [
        _register("n1", "web"),
        (Command.REGISTER, RegisterRequest(node="n1", skip_node_update=True, check=_CHECK)),
        *(_register("n1", rack="b"), _register("N1"), _register("n1", rack="b")),
        (Command.REGISTER, RegisterRequest(node="n1", id=IDS[0], address="10.0.0.1")),
    ],
    "a service gets a second spelling, and is registered again behind a gateway": [
        *(_register("n1", "db"), _register("n2", "DB"), _register("n2", "db")),
        *(entry("terminating-gateway", TERMINATING, Services=[{"Name": "*"}]), _register("n1", "db", port=81)),
    ],
    "a linked policy gets another name": [
        _policy("a"),
        (Command.ACL_ROLE_SET, acl.ACLRoleBatchSetRequest(roles=(acl.ACLRole(id=IDS[0], name="a", policies=_LINKS),))),
        (
            Command.ACL_TOKEN_SET,
            acl.ACLTokenBatchSetRequest(tokens=(acl.ACLToken(accessor_id=IDS[0], secret_id="s", policies=_LINKS),)),
        ),
        _policy("b"),
    ],
    "all keys are deleted, after a deletion below the same prefix": [
        (Command.KVS, KVSRequest(op=op, dir_ent=DirEntry(key=key)))
        for op, key in (("set", b"a/b"), ("delete", b"a/b"), ("set", b"a/c/d"), ("delete-tree", b""))
    ],
    "a peer exports a second service": [_import("web"), _import("db")],
    "the trust domain changes": [
        (Command.CONNECT_CA, CARequest(op="set-config", config=CAConfiguration(cluster_id=IDS[1])))
    ],
}


class KnownChangeTests(SynchronousTestCase):
    """Changes that responses have missed."""

    @slow
    def test_histories(self):
        """
        After each command in C{HISTORIES}, each read equals one without caches, and a changed response has a higher
        index and calls its watch.
        """
        for name, commands in HISTORIES.items():
            server = Server(Random(0))
            tokens = TOKENS[::2] if "spelling" in name else TOKENS[:1]
            clients = [Client(server, *sample, token) for sample in requests() for token in tokens]
            for number, command in enumerate([None, *commands]):
                server.apply([command] if command else [])
                faults = [f"{client}: {fault}" for client in clients for fault in client.faults()]
                self.assertEqual(faults, [], (name, number))

    def test_connectedWithGateway(self):
        """The UI's list follows a gateway from its wildcard to one service, for each token and in any letter case."""
        server = Server(Random(0))
        gateway = _register("n1", TERMINATING, "s3", kind="terminating-gateway")
        server.apply([_register("n1", "web"), _register("n1", "api", "s2"), gateway])
        for name, linked in (("*", ["api", "web"]), ("web", ["web"]), ("API", ["api"])):
            server.apply([entry("terminating-gateway", TERMINATING, Services=[{"Name": name}])])
            for token in TOKENS:
                client = Client(server, "UI.Services", DCSpecificRequest(), token)
                for response in (client.cached(), client.fresh()):
                    self.assertEqual([row.name for row in response.value if row.connected_with_gateway], linked, name)

    def test_secondReaderOfTags(self):
        """While one reader of the list of services pauses or has left, another one gets the present tags."""
        self.patch(service_tags, "STEP_ROWS", 1)
        server = Server(Random(0))
        server.apply([_register("n1", "web", tags=("old",)), _register("n2", "web")])
        first, second = (Client(server, "Catalog.ListServices", DCSpecificRequest()) for _ in range(2))
        steps = first.in_steps()
        next(steps)
        self.assertEqual(second.cached().value, {"web": ["old"]})
        server.apply([_register("n1", "web", tags=("new",))])
        self.assertEqual(second.cached().value, {"web": ["new"]})
        self.assertEqual(finish(steps).value, {"web": ["new"]})

    def test_indexOfPausedRead(self):
        """A read that has missed a change at a pause has a lower index, even if it includes a later change."""
        self.patch(long_reads, "STEP_ROWS", 1)
        for method, request in (
            ("UI.Node", NodeSpecificRequest(node="n1")),
            ("Catalog.NodeServices", NodeSpecificRequest(node="n1", merge_central_config=True)),
            ("Catalog.ServiceNodes", ServiceSpecificRequest(service_name="proxy", merge_central_config=True)),
        ):
            server = Server(Random(0))
            server.apply([_register("n1", **_PROXY)])
            steps = Client(server, method, request).in_steps()
            next(steps)
            server.apply([_register("n1", port=81, **_PROXY)])
            missed = server.index
            server.apply([_HTTP])
            self.assertLess(finish(steps).index, missed, method)

    @slow
    def test_restoreAtPause(self):
        """A read that goes on with the old state after a restore does not get the index of the new one."""
        use_small_steps(self)
        old, new = Server(Random(0)), Server(Random(1))
        old.write(60)
        new.index = 1000
        new.write(60)
        before, after = (b"".join(server.served.machine.freeze()) for server in (old, new))
        old.served.machine.later = lambda steps, seconds: None  # the old state is freed much later
        for method, request in requests():
            if not method.startswith(("UI.", "Internal.Service")) or request.peer_name:
                continue
            old.restore(before)
            client = Client(old, method, request)
            steps = client.in_steps()
            if any(True for _ in islice(steps, 1)):
                old.restore(after)
                self.assertFalse(client.is_missed(finish(steps)), client)


@slow
class SearchTests(SynchronousTestCase):
    """Random commands."""

    def test_betweenReads(self):
        """
        After each batch of random writes, each read equals one without caches, and a changed response has a higher
        index and calls its watch.
        """
        for seed in seeds("changing-responses", 5):
            self.assertEqual([*faults_after_writes(seed)][:1], [])

    def test_atPauses(self):
        """
        A long read stays correct when another client reads during its pauses. If writes during the pauses outdate its
        response, that response does not get the present index.
        """
        use_small_steps(self)
        for seed in seeds("paused-reads", 1):
            self.assertEqual([*faults_at_pauses(seed)][:1], [])
