"""Random commands of all kinds for the state machine. Names are few, so that commands often affect each other."""

from random import Random
from typing import Any

from msgspec.structs import replace

from tests.state.acl_commands import uuid
from txconsul.records import peering
from txconsul.records.acl import objects as acl
from txconsul.records.catalog.coordinates import Coordinate, CoordinateBatch
from txconsul.records.catalog.nodes import CheckServiceNode, DeregisterRequest, Node, RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest, ServiceQuery
from txconsul.records.catalog.services import ConnectProxyConfig, Locality, NodeService, ServiceConnect, Upstream
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.intentions import SourceIntention
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry, KVSRequest, TombstoneRequest
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.mesh.ca import CAConfiguration, CALeafRequest, CARequest, CARoot
from txconsul.records.mesh.federation import FederationState, FederationStateRequest
from txconsul.records.mesh.intentions import IntentionMutation, IntentionRequest
from txconsul.records.mesh.virtual_ip import PeeredServiceName, ServiceName, ServiceVirtualIP
from txconsul.records.operator.autopilot import AutopilotSetConfigRequest, SystemMetadataEntry, SystemMetadataRequest
from txconsul.records.txn import TxnCheckOp, TxnKVOp, TxnNodeOp, TxnOp, TxnRequest, TxnServiceOp
from txconsul.serf.coordinate import ORIGIN
from txconsul.state.schema.names import ROOTS
from txconsul.state.store import Store

NODES = ("n1", "n2", "n3.rack")
NODE_IDS = {name: f"{number}0e4a748-0000-0000-0000-000000000000" for number, name in enumerate(NODES, 4)}
SERVICES = ("web", "db", "api")
INGRESS, TERMINATING, API_GATEWAY = "way-in", "way-out", "front"
PROXIES = ("proxy", "sidecar")
ADDRESSES = ("10.0.0.1", "10.0.0.2")
KEYS = (b"a", b"a/b", b"a/c/d", b"b")
IDS = (uuid(1), uuid(2))
PEER = "far"

#: The type of a command, and its record.
Sample = tuple[int, Any]

#: What a leader writes first.
START: list[Sample] = [
    *[
        (Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=SystemMetadataEntry(key=key, value="true")))
        for key in ("virtual-ips", "virtual-ips-term-gateway")
    ],
    (Command.INTENTION, IntentionRequest(op="delete-all")),
    (Command.CONNECT_CA, CARequest(op="set-config", config=CAConfiguration(cluster_id=IDS[0]))),
]


def entry(kind: str, name: str, op: str = "upsert", **fields: Any) -> Sample:
    """The command for a config entry with these fields, as they are named in JSON."""
    record = entry_from({"Kind": kind, **({} if kind == "mesh" else {"Name": name}), **fields}).normalize()
    return Command.CONFIG_ENTRY, ConfigEntryRequest(op=op, entry=record)


class Commands:
    """Makes commands for one store. Each public method without arguments makes those of one subject."""

    def __init__(self, rng: Random, store: Store) -> None:
        self._rng = rng
        self._store = store
        #: Later tombstones are not reaped. A leader keeps them for minutes, so that readers see the deletions first.
        self.reap_index_max = 1 << 63
        #: Each store gets another mix, so that rare combinations of one subject occur.
        self._weights = [weight * rng.choice((1, 1, 6)) for weight in _WEIGHTS.values()]

    def _pick(self, *values: Any) -> Any:
        return self._rng.choice(values)

    def _spelled(self, *names: str) -> str:
        """One of the names, rarely in upper case."""
        name = self._pick(*names)
        return name.upper() if self._rng.random() < 0.06 else name

    def _some(self, *names: str) -> list[str]:
        return self._rng.sample(names, self._rng.randint(1, min(2, len(names))))

    # ---- the catalog ----

    def _node(self) -> Node:
        """Mostly the stored one, so that a registration changes only its service or its checks."""
        name = self._pick(*NODES)
        stored = self._store.tables.nodes.rows.get(name)
        if stored is not None and self._rng.random() < 0.7:
            return stored
        id = NODE_IDS[self._pick(*[name] * 20, *NODES)]
        return Node(
            node=self._spelled(name), id=id, address=self._pick(*ADDRESSES), meta={"rack": self._pick("a", "b")}
        )

    def _service(self) -> NodeService:
        plain = NodeService(
            id=self._pick("s1", "s2", "s3"),
            service=self._spelled(*SERVICES),
            port=self._pick(80, 81),
            address=self._pick("", "10.1.0.1"),
            tags=self._pick(None, ("blue",), ("green", "blue")),
        )
        proxy = ConnectProxyConfig(
            destination_service_name=self._spelled(*SERVICES),
            mode=self._pick("", "transparent"),
            upstreams=self._pick(None, (Upstream(destination_name=self._pick(*SERVICES), local_bind_port=9),)),
        )
        sidecar = replace(plain, service=self._pick(*PROXIES), kind="connect-proxy", proxy=proxy)
        return self._pick(
            *[plain] * 4,
            *[sidecar] * 3,
            replace(plain, connect=ServiceConnect(native=True)),
            *[replace(plain, service=INGRESS, kind="ingress-gateway")] * 2,
            *[replace(plain, service=TERMINATING, kind="terminating-gateway")] * 2,
            replace(plain, service=API_GATEWAY, kind="api-gateway"),
            replace(plain, service="mesh-gateway", kind="mesh-gateway"),
            replace(plain, service=self._pick(INGRESS, TERMINATING)),
        )

    def _check(self, node: str) -> HealthCheck:
        instances = [key[1] for key in self._store.tables.services_by_node.keys(node.lower())]
        return HealthCheck(
            node=node,
            check_id=self._pick("c1", "c2", "c3"),
            status=self._pick("passing", "passing", "warning", "critical"),
            service_id=self._pick("", *instances),
        )

    def registration(self) -> Sample:
        node = self._node()
        service, check = self._pick((self._service(), None), (self._service(), None), (None, self._check(node.node)))
        peer = PEER if self._rng.random() < 0.12 else ""
        fields = {"node": node.node, "id": node.id, "address": node.address, "node_meta": node.meta, "peer_name": peer}
        service = service and self._pick(*[replace(service, peer_name=peer)] * 6, None)
        return Command.REGISTER, RegisterRequest(**fields, service=service, check=check)

    def deregistration(self) -> Sample:
        part = self._pick(*[{"service_id": f"s{n}"} for n in (1, 2, 3)] * 2, {"check_id": "c1"}, {"check_id": "c2"}, {})
        peer = PEER if self._rng.random() < 0.12 else ""
        return Command.DEREGISTER, DeregisterRequest(node=self._pick(*NODES), peer_name=peer, **part)

    def transaction(self) -> Sample:
        def operation() -> TxnOp:
            verb, node, write = self._pick("set", "set", "delete"), self._node(), self.key()[1]
            return self._pick(
                TxnOp(node=TxnNodeOp(verb="set", node=node)),
                TxnOp(service=TxnServiceOp(verb=verb, node=node.node, service=self._service())),
                TxnOp(check=TxnCheckOp(verb=verb, check=self._check(node.node))),
                TxnOp(kv=TxnKVOp(verb=write.op, dir_ent=write.dir_ent)),
            )

        return Command.TXN, TxnRequest(ops=(operation(), operation()))

    def coordinate(self) -> Sample:
        position = replace(ORIGIN, height=self._rng.random())
        update = Coordinate(node=self._pick(*NODES), coord=position)
        return Command.COORDINATE_BATCH_UPDATE, CoordinateBatch(updates=(update,))

    # ---- the mesh ----

    def gateway_entry(self) -> Sample:
        op, names = self._pick("upsert", "upsert", "upsert", "delete"), self._some(*SERVICES, "*")
        listeners = [
            {"Port": port, "Protocol": self._pick("tcp", "http"), "Services": [{"Name": name}]}
            for port, name in enumerate(names, 8080)
        ]
        bound = entry("bound-api-gateway", API_GATEWAY, op)[1]
        services = dict.fromkeys(self._some(*SERVICES), ())
        return self._pick(
            *[entry("ingress-gateway", INGRESS, op, Listeners=listeners)] * 3,
            *[entry("terminating-gateway", TERMINATING, op, Services=[{"Name": name} for name in names])] * 3,
            (Command.CONFIG_ENTRY, replace(bound, entry=replace(bound.entry, services=services))),
        )

    def service_entry(self) -> Sample:
        op, name, other = self._pick("upsert", "upsert", "delete"), *self._rng.sample(SERVICES, 2)
        protocol, destination = self._pick("tcp", "http", "http"), {"Addresses": ["192.0.2.1"], "Port": 80}
        sources = [{"Name": one, "Action": self._pick("allow", "deny")} for one in self._some(*SERVICES, "*")]
        exports = [{"Name": one, "Consumers": [{"Peer": PEER}]} for one in self._some(*SERVICES, "*")]
        redirect = self._pick({"Service": other}, {"Service": other}, {"Service": other, "Peer": PEER})
        route = {"Match": {"HTTP": {"PathPrefix": "/a"}}, "Destination": {"Service": other}}
        return self._pick(
            entry("service-defaults", name, op, Protocol=protocol),
            entry("service-defaults", name, op, Protocol=protocol, Destination=destination),
            entry("proxy-defaults", "global", op, Config={"protocol": protocol}),
            entry("service-resolver", name, op, Redirect=redirect),
            entry("service-router", name, op, Routes=[route]),
            entry("service-splitter", name, op, Splits=[{"Weight": 100, "Service": other}]),
            *[entry("service-intentions", self._pick(name, name, "*"), op, Sources=sources)] * 2,
            entry("mesh", "mesh", op, Peering={"PeerThroughMeshGateways": True}),
            entry("exported-services", "default", op, Services=exports),
        )

    def intention(self) -> Sample:
        source, destination = (ServiceName(name=name) for name in self._rng.sample(SERVICES, 2))
        value = SourceIntention(name=source.name, action=self._pick("allow", "deny"))
        change = IntentionMutation(source=source, destination=destination, value=value)
        return Command.INTENTION, IntentionRequest(op=self._pick("upsert", "delete"), mutation=change)

    def virtual_ip(self) -> Sample:
        service = PeeredServiceName(service_name=ServiceName(name=self._pick(*SERVICES)))
        return Command.UPDATE_VIRTUAL_IP, ServiceVirtualIP(service=service, manual_ips=(self._pick(*ADDRESSES),))

    def authority(self) -> Sample:
        roots, index = (CARoot(id=self._pick(*IDS), active=True),), self._store.tables.index(ROOTS)
        return self._pick(
            (Command.CONNECT_CA, CARequest(op="set-config", config=CAConfiguration(cluster_id=self._pick(*IDS)))),
            (Command.CONNECT_CA, CARequest(op="set-roots", index=index, roots=roots)),
            (Command.CONNECT_CA_LEAF, CALeafRequest(op="increment-index")),
        )

    def federation(self) -> Sample:
        gateways = self._pick(None, (CheckServiceNode(node=self._node(), service=self._service()),))
        state = FederationState(datacenter=self._pick("dc1", "dc2"), mesh_gateways=gateways)
        return Command.FEDERATION_STATE, FederationStateRequest(op=self._pick("upsert", "delete"), state=state)

    def peering(self) -> Sample:
        remote = peering.RemoteInfo(locality=Locality(region=self._pick("east", "west")))
        active = peering.Peering(id=IDS[0], name=PEER, remote=remote)
        stored = self._store.peerings.by_name(PEER)
        if stored is not None and not stored.is_active:
            return Command.PEERING_DELETE, peering.PeeringDeleteRequest(name=PEER)
        bundle = peering.PeeringTrustBundle(peer_name=PEER, trust_domain=self._pick("a", "b"))
        return self._pick(
            *[(Command.PEERING_WRITE, peering.PeeringWriteRequest(peering=active))] * 3,
            *[(Command.PEERING_TRUST_BUNDLE_WRITE, peering.PeeringTrustBundleWriteRequest(peering_trust_bundle=bundle))]
            * 3,
            (Command.PEERING_TRUST_BUNDLE_DELETE, peering.PeeringTrustBundleDeleteRequest(name=PEER)),
            (Command.PEERING_TERMINATE_BY_ID, peering.PeeringTerminateByIDRequest(id=IDS[0])),
            (Command.PEERING_SECRETS_WRITE, peering.SecretsWriteRequest(peer_id=IDS[0])),
        )

    # ---- the rest ----

    def key(self) -> Sample:
        op = self._pick("set", "set", "set", "lock", "lock", "unlock", "delete", "delete-tree")
        key = self._pick(*KEYS, *([b"", b"a/"] if op == "delete-tree" else []))
        written = DirEntry(key=key, value=self._pick(b"1", b"2"), session=self._pick(*IDS))
        return Command.KVS, KVSRequest(op=op, dir_ent=written)

    def session(self) -> Sample:
        session = Session(id=self._pick(*IDS), node=self._pick(*NODES), behavior=self._pick("release", "delete"))
        op = "destroy" if session.id in self._store.tables.sessions.rows else "create"
        return Command.SESSION, SessionRequest(op=op, session=session)

    def query(self) -> Sample:
        service = ServiceQuery(service=self._pick(*SERVICES))
        query = PreparedQuery(
            id=self._pick(*IDS), name=self._pick("q", "r.rack"), session=self._pick("", *IDS), service=service
        )
        return Command.PREPARED_QUERY, PreparedQueryRequest(op=self._pick("create", "create", "delete"), query=query)

    def housekeeping(self) -> Sample:
        reap_index = min(self._store.index - self._pick(0, 5), self.reap_index_max)
        return self._pick(
            (Command.TOMBSTONE, TombstoneRequest(op="reap", reap_index=reap_index)),
            (Command.AUTOPILOT, AutopilotSetConfigRequest()),
        )

    def acl(self) -> Sample:
        id, name, links = self._pick(*IDS), self._pick("a", "b", "c"), (acl.ACLLink(id=self._pick(*IDS)),)
        grants = self._pick({}, {"policies": links}, {"roles": links}, {"auth_method": "a"})
        token = acl.ACLToken(accessor_id=id, secret_id=id, description=name, **grants)
        role = acl.ACLRole(id=id, name=name, policies=self._pick(None, links, links))
        method = acl.ACLAuthMethod(name="a", type="jwt", description=name)
        rule = acl.ACLBindingRule(id=id, auth_method="a", description=name)
        return self._pick(
            *[
                (Command.ACL_POLICY_SET, acl.ACLPolicyBatchSetRequest(policies=(acl.ACLPolicy(id=id, name=name),))),
                (Command.ACL_ROLE_SET, acl.ACLRoleBatchSetRequest(roles=(role,))),
                (Command.ACL_TOKEN_SET, acl.ACLTokenBatchSetRequest(tokens=(token,))),
            ]
            * 4,
            (Command.ACL_BOOTSTRAP, acl.ACLTokenBootstrapRequest(token=token)),
            (Command.ACL_AUTH_METHOD_SET, acl.ACLAuthMethodBatchSetRequest(auth_methods=(method,))),
            (Command.ACL_BINDING_RULE_SET, acl.ACLBindingRuleBatchSetRequest(binding_rules=(rule,))),
            (Command.ACL_POLICY_DELETE, acl.ACLPolicyBatchDeleteRequest(policy_ids=(id,))),
            (Command.ACL_ROLE_DELETE, acl.ACLRoleBatchDeleteRequest(role_ids=(id,))),
            (Command.ACL_TOKEN_DELETE, acl.ACLTokenBatchDeleteRequest(token_ids=(id,))),
            (Command.ACL_AUTH_METHOD_DELETE, acl.ACLAuthMethodBatchDeleteRequest(auth_method_names=("a",))),
            (Command.ACL_BINDING_RULE_DELETE, acl.ACLBindingRuleBatchDeleteRequest(binding_rule_ids=(id,))),
        )

    def any(self) -> Sample:
        """A command of any kind."""
        (make,) = self._rng.choices([*_WEIGHTS], self._weights)
        return make(self)


_WEIGHTS = {
    Commands.registration: 24,
    Commands.deregistration: 5,
    Commands.transaction: 2,
    Commands.coordinate: 2,
    Commands.gateway_entry: 5,
    Commands.service_entry: 10,
    Commands.intention: 1,
    Commands.virtual_ip: 1,
    Commands.authority: 1,
    Commands.federation: 1,
    Commands.peering: 3,
    Commands.key: 4,
    Commands.session: 2,
    Commands.query: 1,
    Commands.housekeeping: 1,
    Commands.acl: 8,
}
