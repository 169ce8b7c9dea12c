"""Random write requests. Names and IDs are few, and differ in letter case, so that requests often collide."""

from collections.abc import Callable
from random import Random
from typing import Any

from msgspec.structs import replace

from tests.api.methods.write_model import State
from txconsul.api.methods.all_methods import METHODS
from txconsul.connect.peering_token import encode_token
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule, ACLPolicy, ACLRole, ACLToken
from txconsul.records.acl.requests import ACLLoginParams
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.prepared_queries import PreparedQuery, ServiceQuery
from txconsul.records.catalog.services import (
    CheckType,
    ConnectProxyConfig,
    NodeService,
    ServiceConnect,
    ServiceDefinition,
)
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.health import HealthCheck, HealthCheckDefinition
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.sessions import Session
from txconsul.records.mesh.federation import FederationState
from txconsul.records.mesh.intentions import Intention
from txconsul.records.operator.autopilot import AutopilotConfig, SystemMetadataEntry
from txconsul.records.peering import PeeringToken
from txconsul.records.txn import TxnCheckOp, TxnKVOp, TxnNodeOp, TxnOp, TxnServiceOp, TxnSessionOp
from txconsul.serf.coordinate import ORIGIN

NODES = ("n1", "N1", "n2")
SERVICES = ("web", "WEB", "db", "consul")
KEYS = ("k", "K", "k/a")
QUERIES = ("q", "Q", "r")
PEER = "far"
#: The description of the ACL objects that requests may change; the others are the test's own.
SAMPLE = "sample"

_NODE_IDS = ("", "aaaaaaaa-0000-0000-0000-000000000001", "AAAAAAAA-0000-0000-0000-000000000001")
_UNKNOWN_ID = "bbbbbbbb-0000-0000-0000-000000000001"
_SERVICE_IDS = ("a", "A", "b")
_CHECK_IDS = ("c", "C", "d")
_HOUR = 3600 * 10**9


class Samples:
    """Makes requests for one state, from which it takes the IDs that servers generate."""

    def __init__(self, rng: Random, state: State) -> None:
        self.rng = rng
        self.state = state

    def request(self, method: str) -> Any:
        """A request of this method."""
        return METHODS[method].request(**FIELDS[method](self), datacenter="dc1")

    def pick(self, *values: Any) -> Any:
        """One of the values."""
        return self.rng.choice(values)

    def number(self) -> int:
        """A number that makes a row differ from the stored one."""
        return self.rng.randrange(1, 60000)

    def rows(self, table: str) -> list[Any]:
        """The rows of a table."""
        return [row for (name, _), row in self.state.items() if name == table]

    def id_in(self, table: str, field: str = "id") -> str:
        """The ID of a row, sometimes in upper case."""
        rows = [row for row in self.rows(table) if not table.startswith("acl-") or row.description == SAMPLE]
        id: str = getattr(self.pick(*rows), field) if rows else _UNKNOWN_ID
        return id.upper() if self.rng.random() < 0.1 else id

    def peer(self) -> str:
        """Rarely the name of a peer."""
        return PEER if self.rng.random() < 0.04 else ""

    def node(self) -> Node:
        """A node."""
        address = self.pick("10.9.0.1", "10.9.0.1", "10.9.0.2")
        return Node(
            node=self.pick(*NODES), id=self.pick(*_NODE_IDS), address=address, datacenter="dc1", peer_name=self.peer()
        )

    def proxy(self) -> ConnectProxyConfig:
        """The proxy part of a service."""
        return ConnectProxyConfig(destination_service_name=self.pick(*SERVICES))

    def service(self) -> NodeService:
        """A service or a proxy."""
        service = NodeService(
            id=self.pick(*_SERVICE_IDS), service=self.pick(*SERVICES), port=self.number(), peer_name=self.peer()
        )
        return self.pick(service, service, replace(service, kind="connect-proxy", proxy=self.proxy()))

    def check(self, node: str) -> HealthCheck:
        """A check of a node or service."""
        return HealthCheck(
            node=self.pick(node, node, node.swapcase()),
            check_id=self.pick(*_CHECK_IDS),
            name=str(self.number()),
            status=self.pick("passing", "passing", "critical"),
            service_id=self.pick("", *_SERVICE_IDS),
            service_name=self.pick("", "", *SERVICES),
            type=self.pick("", "", "", "session"),
            definition=HealthCheckDefinition(session_name="s"),
            peer_name=self.peer(),
        )

    def check_status(self) -> dict[str, Any]:
        """The fields of a result, mostly for a stored check and its instance."""
        check = self.pick(self.check(self.pick(*NODES)), *self.rows("checks"))
        service = self.state.get(("services", (check.node.lower(), check.service_id.lower())), NodeService())
        return {
            "node": self.pick(check.node, check.node, check.node.swapcase()),
            "check_id": check.check_id,
            "status": self.pick("passing", "critical"),
            "output": str(self.number()),
            **{f"service_{name}": getattr(service, name) for name in ("id", "address", "port")},
            "service_name": service.service,
        }

    def registration(self) -> dict[str, Any]:
        """The fields of a registration."""
        node = self.node()
        return {
            **{name: getattr(node, name) for name in ("node", "id", "address", "peer_name")},
            "skip_node_update": self.pick(True, False),
            "service": self.pick(None, self.service(), self.service()),
            "checks": tuple([self.check(node.node) for _ in range(self.pick(0, 0, 1, 2))]),
        }

    def key_write(self) -> KVSRequest:
        """A change of a key."""
        key, session = self.pick(*KEYS).encode(), self.id_in("sessions").lower()
        entry = DirEntry(key=key, value=b"%d" % self.number(), session=session)
        return KVSRequest(op=self.pick("set", "cas", "lock", "lock", "unlock", "delete", "delete-tree"), dir_ent=entry)

    def key_check_and_set(self) -> KVSRequest:
        """A write of a key, with the index that the key has."""
        entry = self.key_write().dir_ent
        index = next((row.modify_index for row in self.rows("kvs") if row.key == entry.key), 0)
        return KVSRequest(op="cas", dir_ent=DirEntry(key=entry.key, value=entry.value, modify_index=index))

    def operation(self) -> TxnOp:
        """An operation of a transaction."""
        verb, write = self.pick("set", "set", "set", "cas", "delete", "get"), self.key_write()
        service = TxnOp(service=TxnServiceOp(verb=verb, node=self.pick(*NODES), service=self.service()))
        check = TxnOp(check=TxnCheckOp(verb=verb, check=self.check(self.pick(*NODES))))
        operation: TxnOp = self.pick(
            *(service, check) * 3,
            *[TxnOp(node=TxnNodeOp(verb=verb, node=self.node()))] * 2,
            TxnOp(kv=TxnKVOp(verb=write.op, dir_ent=write.dir_ent)),
            TxnOp(session=TxnSessionOp(verb="delete", session=Session(id=self.id_in("sessions")))),
        )
        return operation

    def session(self) -> dict[str, Any]:
        """The fields of a session's creation or destruction."""
        session = Session(
            id=self.id_in("sessions"),
            name="s",
            node=self.pick(*NODES),
            node_checks=self.pick((), (self.pick(*_CHECK_IDS),)),
            behavior=self.pick("release", "delete"),
        )
        return {"op": self.pick("create", "create", "destroy"), "session": session}

    def query(self) -> dict[str, Any]:
        """The fields of a change of a prepared query."""
        op = self.pick("create", "update", "update", "delete")
        query = PreparedQuery(
            id="" if op == "create" else self.id_in("prepared-queries"),
            name=self.pick("", *QUERIES),
            session=self.pick("", self.id_in("sessions").lower()),
            service=ServiceQuery(service=str(self.number())),
        )
        return {"op": op, "query": query}

    def config_entry(self) -> dict[str, Any]:
        """The fields of a change of a config entry."""
        name, meta = self.pick(*SERVICES[:3]), {"n": str(self.number())}
        sources = (SourceIntention(name="db", action="deny"),)
        entry = self.pick(
            ServiceConfigEntry(kind="service-defaults", name=name, meta=meta),
            ServiceResolverConfigEntry(kind="service-resolver", name=name, meta=meta),
            ServiceIntentionsConfigEntry(kind="service-intentions", name=name, meta=meta, sources=sources),
            ProxyConfigEntry(kind="proxy-defaults", name="global", meta=meta),
        )
        return {"entry": entry}

    def intention(self) -> dict[str, Any]:
        """The fields of a change of an intention, by its names or its ID."""
        op = self.pick("create", "update", "upsert", "delete")
        entries = [entry for entry in self.rows("config-entries") if entry.KIND == "service-intentions"]
        ids = [source.legacy_id for entry in entries for source in entry.sources]
        intention = Intention(
            id=self.pick("", *ids) if op in ("update", "delete") else "",
            source_name=self.pick("web", "db"),
            destination_name=self.pick(*SERVICES[:3]),
            action="allow",
            description=str(self.number()),
        )
        return {"op": op, "intention": intention}

    def local_check(self, id_field: str = "check_id") -> dict[str, Any]:
        """The fields of a check at the agent."""
        return {id_field: self.pick(*_CHECK_IDS, *_CHECK_IDS, "serfHealth", "_node_maintenance"), "ttl": _HOUR}

    def definition(self) -> ServiceDefinition:
        """A service at the agent, which may be a proxy or have one."""
        checks = tuple([CheckType(**self.local_check()) for _ in range(self.pick(0, 1))])
        plain = ServiceDefinition(id=self.local_id(), name=self.pick(*SERVICES), port=self.number(), checks=checks)
        sidecar = ServiceDefinition(
            name=self.pick(*SERVICES), proxy=self.pick(None, self.proxy()), check=CheckType(**self.local_check())
        )
        definition: ServiceDefinition = self.pick(
            plain,
            plain,
            replace(plain, kind="connect-proxy", proxy=self.proxy()),
            replace(plain, connect=ServiceConnect(sidecar_service=sidecar)),
        )
        return definition

    def local_id(self) -> str:
        """The ID of a service at the agent."""
        id: str = self.pick(*_SERVICE_IDS, *_SERVICE_IDS, "a-sidecar-proxy", "consul")
        return id

    def acl_object(self, record: Any, table: str) -> Any:
        """A new or changed policy or role."""
        return record(id=self.pick("", self.id_in(table)), name=f"x{self.number()}", description=SAMPLE)


def _peering_token(samples: Samples) -> str:
    """A token of a cluster that the simulated network does not have."""
    return encode_token(PeeringToken(server_addresses=("10.9.9.9:8503",), peer_id=_UNKNOWN_ID))


#: For each method, the fields of a request.
FIELDS: dict[str, Callable[[Samples], dict[str, Any]]] = {
    "ACL.AuthMethodDelete": lambda s: {"auth_method_name": "other"},
    "ACL.AuthMethodSet": lambda s: {
        "auth_method": ACLAuthMethod(name="other", type="word", display_name=str(s.number()))
    },
    "ACL.BindingRuleDelete": lambda s: {"binding_rule_id": s.id_in("acl-binding-rules")},
    "ACL.BindingRuleSet": lambda s: {
        "binding_rule": ACLBindingRule(auth_method="login", bind_type="role", bind_name="none", description=SAMPLE)
    },
    "ACL.BootstrapTokens": lambda s: {},
    "ACL.Login": lambda s: {"auth": ACLLoginParams(auth_method="login", bearer_token="somebody")},
    "ACL.Logout": lambda s: {},
    "ACL.PolicyDelete": lambda s: {"policy_id": s.id_in("acl-policies")},
    "ACL.PolicySet": lambda s: {"policy": s.acl_object(ACLPolicy, "acl-policies")},
    "ACL.RoleDelete": lambda s: {"role_id": s.id_in("acl-roles")},
    "ACL.RoleSet": lambda s: {"role": s.acl_object(ACLRole, "acl-roles")},
    "ACL.TokenClone": lambda s: {"acl_token": ACLToken(accessor_id=s.id_in("acl-tokens", "accessor_id"))},
    "ACL.TokenDelete": lambda s: {"token_id": s.id_in("acl-tokens", "accessor_id")},
    "ACL.TokenSet": lambda s: {
        "acl_token": ACLToken(accessor_id=s.pick("", s.id_in("acl-tokens", "accessor_id")), description=SAMPLE)
    },
    "Agent.DeregisterCheck": lambda s: {"id": s.local_check()["check_id"]},
    "Agent.DeregisterService": lambda s: {"id": s.local_id()},
    "Agent.Maintenance": lambda s: {"service_id": s.pick("", s.local_id()), "enable": s.pick(True, False)},
    "Agent.RegisterCheck": lambda s: {
        "definition": CheckDefinition(**s.local_check("id"), name=str(s.number()), service_id=s.pick("", s.local_id()))
    },
    "Agent.RegisterService": lambda s: {"definition": s.definition(), "replace_existing_checks": s.pick(True, False)},
    "Agent.UpdateCheck": lambda s: {"check_id": s.pick(*_CHECK_IDS), "status": "passing", "output": str(s.number())},
    "Catalog.Deregister": lambda s: {
        "node": s.pick(*NODES),
        "service_id": s.pick("", "", *_SERVICE_IDS),
        "check_id": s.pick("", *_CHECK_IDS),
        "peer_name": s.peer(),
    },
    "Catalog.Register": Samples.registration,
    "ConfigEntry.Apply": Samples.config_entry,
    "ConfigEntry.Delete": Samples.config_entry,
    "ConnectCA.ConfigurationSet": lambda s: {
        "config": replace(ca := s.rows("connect-ca-config")[0], config={**ca.config, "CSRMaxPerSecond": s.number()})
    },
    "Coordinate.Update": lambda s: {"node": s.pick(*NODES), "coord": replace(ORIGIN, height=s.number() / 1e6)},
    "FederationState.Apply": lambda s: {"op": s.pick("upsert", "delete"), "state": FederationState(datacenter="dc9")},
    "Health.ReportStatus": Samples.check_status,
    "Intention.Apply": Samples.intention,
    "Internal.AssignManualServiceVIPs": lambda s: {
        "service": s.pick(*SERVICES),
        "manual_vips": (f"10.8.0.{s.number() % 250}",),
    },
    "KVS.Apply": lambda s: {"op": (write := s.key_write()).op, "dir_ent": write.dir_ent},
    "KVS.ApplyExpiring": lambda s: {"write": s.key_write(), "ttl": _HOUR},
    "KVS.ApplyKeepingExpiry": lambda s: {"write": s.key_check_and_set(), "source": s.pick(*KEYS).encode()},
    "Operator.AutopilotSetConfiguration": lambda s: {"config": AutopilotConfig(max_trailing_logs=s.number())},
    "Peering.Delete": lambda s: {"name": s.pick("near", "dialed")},
    "Peering.Establish": lambda s: {"peer_name": "dialed", "peering_token": _peering_token(s)},
    "Peering.GenerateToken": lambda s: {"peer_name": "near"},
    "PreparedQuery.Apply": Samples.query,
    "Session.Apply": Samples.session,
    "Session.Renew": lambda s: {"session_id": s.id_in("sessions")},
    "SystemMetadata.Apply": lambda s: {"op": "upsert", "entry": SystemMetadataEntry(key="x", value=str(s.number()))},
    "Tombstone.Reap": lambda s: {"op": "reap", "reap_index": s.number()},
    "Txn.Apply": lambda s: {"ops": tuple([s.operation() for _ in range(s.pick(1, 1, 2, 3))])},
    "Txn.Read": lambda s: {"ops": (s.operation(),)},
}
