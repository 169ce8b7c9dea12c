"""The commands that make the large states of L{benchmarks.long_requests}. Each function takes a number of rows."""

from collections.abc import Iterator
from typing import Any
from uuid import UUID

from txconsul.records.acl import objects as acl
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.config_entry.intentions import (
    IntentionHTTPPermission,
    IntentionPermission,
    ServiceIntentionsConfigEntry,
    SourceIntention,
)
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest

Commands = Iterator[tuple[Command, Any]]


def uuid(kind: int, number: int) -> str:
    """An ID. The order of the numbers is not that of their IDs."""
    return str(UUID(int=(number * 2654435761 % 2**32) << 96 | kind))


def _register(node: str, address: str = "10.0.0.1", **fields: Any) -> tuple[Command, Any]:
    return Command.REGISTER, RegisterRequest(datacenter="dc1", node=node, address=address, **fields)


def _instance(node: str, address: str, id: str, name: str) -> tuple[Command, Any]:
    service = NodeService(id=id, service=name, port=80, tags=("a", "b"))
    check = HealthCheck(node=node, check_id=f"check-{id}", name="check", service_id=id, status="passing")
    return _register(node, address, service=service, check=check)


def catalog(count: int) -> Commands:
    """
    Instances with a check each. Half of them are of the service C{large}, and have four to a node. The others have
    names of their own, and are on the node C{crowded}.
    """
    for number in range(count // 2):
        node = number // 4
        yield _instance(f"node-{node}", f"10.1.{node >> 8}.{node & 255}", f"large-{number}", "large")
        yield _instance("crowded", "10.0.0.1", f"s{number}", f"s{number}")


def tokens(count: int) -> Commands:
    """Tokens, and a quarter as many policies and roles."""
    kinds = count // 4 + 1
    for number in range(kinds):
        policy = acl.ACLPolicy(id=uuid(1, number), name=f"p{number}", rules=f'key "k{number}" {{ policy = "read" }}')
        yield Command.ACL_POLICY_SET, acl.ACLPolicyBatchSetRequest(policies=(policy,))
        role = acl.ACLRole(id=uuid(2, number), name=f"r{number}", policies=(acl.ACLLink(id=policy.id),))
        yield Command.ACL_ROLE_SET, acl.ACLRoleBatchSetRequest(roles=(role,))
    for number in range(count):
        links = (acl.ACLLink(id=uuid(1, number % kinds)),)
        token = acl.ACLToken(accessor_id=uuid(3, number), secret_id=uuid(4, number), policies=links)
        yield Command.ACL_TOKEN_SET, acl.ACLTokenBatchSetRequest(tokens=(token,))


def intentions(count: int) -> Commands:
    """Intentions with HTTP permissions, each for a service of its own."""
    defaults = ProxyConfigEntry(kind="proxy-defaults", name="global", config={"protocol": "http"})
    yield Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=defaults.normalize())
    permission = IntentionPermission(action="allow", http=IntentionHTTPPermission(path_prefix="/"))
    sources = (SourceIntention(name="web", permissions=(permission,)),)
    for number in range(count):
        entry = ServiceIntentionsConfigEntry(kind="service-intentions", name=f"api-{number}", sources=sources)
        yield Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry.normalize())


def _session(node: str, id: str) -> tuple[Command, Any]:
    session = Session(id=id, node=node, node_checks=("alive",), lock_delay=15 * 10**9)
    return Command.SESSION, SessionRequest(op="create", session=session)


def _node_with_check(node: str) -> tuple[Command, Any]:
    return _register(node, check=HealthCheck(node=node, check_id="alive", name="alive", status="passing"))


def sessions(count: int) -> Commands:
    """The nodes C{sessions} and C{failing}, whose sessions depend on their check C{alive}."""
    for kind, node in enumerate(("sessions", "failing"), 5):
        yield _node_with_check(node)
        for number in range(count):
            yield _session(node, uuid(kind, number))


def locks(count: int) -> Commands:
    """The node C{locks}, with one session that holds many keys."""
    yield _node_with_check("locks")
    yield _session("locks", uuid(7, 0))
    for number in range(count):
        entry = DirEntry(key=b"lock/%d" % number, value=b"x", session=uuid(7, 0))
        yield Command.KVS, KVSRequest(op="lock", dir_ent=entry)


def checks(count: int) -> Commands:
    """The node C{checks}, with many checks of its own and ten services."""
    for number in range(count):
        yield _register("checks", check=HealthCheck(node="checks", check_id=f"c{number}", name="c", status="passing"))
    for number in range(10):
        yield _instance("checks", "10.0.0.1", f"checked{number}", f"checked{number}")
