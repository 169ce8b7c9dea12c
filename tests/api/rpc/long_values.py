"""Long results of read methods."""

from typing import Any

from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.mesh.intentions import Intention
from txconsul.records.txn import TxnResponse, TxnResult
from txconsul.records.ui import NodeInfo, ServiceNeighbours

NAMES = [f"name-{number:030}" for number in range(4000)]
NODE = Node(node="one")
SERVICES = {name: NodeService(id=name, service=name) for name in NAMES[:600]}
INSTANCES = tuple([CheckServiceNode(node=NODE, service=service) for service in SERVICES.values()])
CROWDED = NodeInfo(node="one", services=tuple(SERVICES.values()), checks=(HealthCheck(node="one"),) * 600)
ENTRIES = [ServiceConfigEntry(kind="service-defaults", name=name) for name in NAMES[:600]]

#: Long values by the names of their methods on the wire.
VALUES: dict[str, Any] = {
    "Catalog.ListNodes": [Node(node=name) for name in NAMES],
    "Catalog.ListServices": {name: ["tag"] for name in NAMES},
    "Catalog.NodeServiceList": (NODE, SERVICES),
    "Catalog.NodeServices": (NODE, SERVICES),
    "Catalog.ServiceList": {name: [] for name in NAMES},
    "ConfigEntry.List": ENTRIES,
    "ConfigEntry.ListAll": ENTRIES,
    "FederationState.ListMeshGateways": {"dc1": [*INSTANCES]},
    "Health.ServiceNodes": [*INSTANCES],
    "Intention.Match": [[Intention(source_name=name) for name in NAMES[:600]]],
    "Internal.NodeInfo": CROWDED,
    "Internal.ServiceTopology": ServiceNeighbours(upstreams=INSTANCES),
    "KVS.ListKeys": [name.encode() for name in NAMES],
    "Txn.Read": (TxnResponse(results=tuple([TxnResult(kv=DirEntry(key=name.encode())) for name in NAMES])), True),
}
