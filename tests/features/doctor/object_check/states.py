"""Snapshots with objects that only Consul would have stored. They are put into the tables without validation."""

from functools import cache
from io import BytesIO

from tests.features.doctor.faults import ACL, ROOT
from txconsul.basics.steps import finish
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule, ACLPolicy
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, Upstream
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.state.snapshot import freeze
from txconsul.state.snapshot_restore import load
from txconsul.state.store import Store
from txconsul.storage.snapshot_archive import open_archive, write_archive
from txconsul.testing import MemoryCluster

ID = "0b9d4c0e-52d1-4f6b-8f0a-3c7e5d1a2b4c"


@cache
def _ordinary_state() -> bytes:
    cluster = MemoryCluster(1, 0, configuration={"acl": ACL}).start()
    cluster.advance(3)
    archive, state = cluster.leader().ask("GET", "/v1/snapshot", b"", {"X-Consul-Token": ROOT}).body, BytesIO()
    cluster.stop()
    open_archive(BytesIO(archive), state)
    return state.getvalue()


class State:
    """That of one server with ACLs and a mesh. Each method adds an object, and returns the state."""

    def __init__(self):
        self.store = Store()
        finish(load(self.store, BytesIO(_ordinary_state())))
        self.tables = self.store.tables
        self.tables.nodes.put("n", Node(node="n", address="10.1.1.1", datacenter="dc1"))

    def policy(self, rules):
        self.tables.acl.policies.put(ID.replace("-", ""), ACLPolicy(id=ID, name="p", rules=rules))
        return self

    def method(self, type="jwt", **config):
        self.tables.acl.auth_methods.put("m", ACLAuthMethod(name="m", type=type, config=config))
        return self

    def binding_rule(self, **fields):
        rule = ACLBindingRule(id=ID, auth_method="m", bind_type="service", **fields)
        self.tables.acl.binding_rules.put(ID.replace("-", ""), rule)
        return self

    def entry(self, kind, name, **fields):
        entry = entry_from({"Kind": kind, "Name": name, **fields}).normalize()
        self.tables.config_entries.put((kind, name), entry)
        return self

    def service(self, id, **fields):
        fields = {"id": id, "service": id, "port": 21000, "create_index": 5, "modify_index": 5, **fields}
        self.tables.services.put(("n", id), NodeService(**fields))
        return self

    def sidecar(self, id="proxy", port=21000, **fields):
        upstreams = (Upstream(destination_type="service", destination_name="db", local_bind_port=9000),)
        proxy = ConnectProxyConfig(destination_service_name="web", local_service_port=80, upstreams=upstreams, **fields)
        return self.service(id, service="web-proxy", kind="connect-proxy", port=port, proxy=proxy)

    def archive(self, more=b""):
        state = b"".join(freeze(self.store)) + more
        return b"".join(write_archive(SnapshotMeta(id="1", index=100, term=1, size=len(state)), BytesIO(state), 0))
