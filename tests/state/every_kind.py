"""A state with objects of every kind."""

import io

from tests.state.acl_commands import AccessControlled, uuid
from tests.state.driving import Driven
from txconsul.records.acl.objects import ACLLink
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest, ServiceQuery
from txconsul.records.catalog.services import NodeService, ServiceConnect
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.command import Command
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.mesh.ca import CAConfiguration, CAConsulProviderState, CARequest, CARoot
from txconsul.records.mesh.federation import FederationState, FederationStateRequest
from txconsul.records.operator.autopilot import AutopilotConfig, AutopilotSetConfigRequest
from txconsul.records.peering import (
    GenerateTokenSecret,
    Peering,
    PeeringTrustBundle,
    PeeringTrustBundleWriteRequest,
    PeeringWriteRequest,
    SecretsWriteRequest,
)
from txconsul.state.machine import StateMachine

ID = "11111111-aaaa-4aaa-8aaa-000000000001"


def restored(frozen: bytes) -> StateMachine:
    machine = StateMachine()
    for _ in machine.restore(io.BytesIO(frozen)):
        pass
    return machine


def full() -> Driven:
    """Return a state with objects of every kind."""
    it = AccessControlled()
    it.register("n1", service=NodeService(id="web1", service="web", tags=("v1",)), node_meta={"a": "b"})
    it.register("n2")
    it.check("n1", "alive")
    it.check("n1", "web-up", service_id="web1")
    it.session(ID, node_checks=("alive",), lock_delay=15)
    query = PreparedQuery(id=ID, name="web", session=ID, service=ServiceQuery(service="web", tags=("v1",)))
    it.apply(Command.PREPARED_QUERY, PreparedQueryRequest(op="create", query=query))
    it.kv("lock", b"k", b"v", session=ID)
    it.kv("set", b"a/\xff", None, flags=2**63)
    it.kv("set", b"gone")
    it.kv("delete", b"gone")
    it.apply(Command.AUTOPILOT, AutopilotSetConfigRequest(config=AutopilotConfig(min_quorum=3)))
    it.switch_virtual_ips_on()
    it.register("n2", service=NodeService(id="native", service="native", connect=ServiceConnect(native=True)))
    it.register("n2", service=NodeService(id="gone", service="gone", connect=ServiceConnect(native=True)))
    it.deregister("n2", service_id="gone")
    update = pack([{"Coord": {"Vec": [0.5] * 8}, "Node": "n1", "Segment": ""}])
    it.index += 1
    it.machine.apply(it.index, bytes([Command.COORDINATE_BATCH_UPDATE | 0x80]) + update, None)
    it.apply(Command.CONNECT_CA, CARequest(op="set-roots", roots=(CARoot(id="r", active=True),)))
    it.apply(Command.CONNECT_CA, CARequest(op="set-provider-state", provider_state=CAConsulProviderState(id="p")))
    it.apply(Command.CONNECT_CA, CARequest(op="set-config", config=CAConfiguration(cluster_id="c", config={"k": "v"})))
    state = FederationState(datacenter="dc2", mesh_gateways=(CheckServiceNode(node=Node(node="gate")),))
    it.apply(Command.FEDERATION_STATE, FederationStateRequest(op="upsert", state=state))
    resolver = ServiceResolverConfigEntry(name="Web", connect_timeout=5)
    it.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=resolver))
    it.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=MeshConfigEntry(meta={"a": "b"})))
    it.policy(1, "p", rules='acl = "read"')
    it.role(2, policies=(ACLLink(id=uuid(1)),))
    it.method("m", max_token_ttl=60, config={"k": ["v"]})
    it.rule(3, "m", bind_type="role", bind_name="r2")
    it.token(4, auth_method="m", roles=(ACLLink(id=uuid(2)),))
    peering = Peering(id=ID, name="East", meta={"a": "b"})
    secrets = SecretsWriteRequest(peer_id=ID, generate_token=GenerateTokenSecret(establishment_secret="s"))
    it.apply(Command.PEERING_WRITE, PeeringWriteRequest(peering=peering, secrets_request=secrets))
    bundle = PeeringTrustBundle(peer_name="East", root_pems=("PEM",))
    it.apply(Command.PEERING_TRUST_BUNDLE_WRITE, PeeringTrustBundleWriteRequest(peering_trust_bundle=bundle))
    theirs = NodeService(id="web1", service="web", peer_name="East")
    it.register("n1", service=theirs, peer_name="East")
    it.machine.applied(it.index)
    return it
