"""The leader of dc1, without a cluster, in the states that a change of the primary datacenter leaves."""

from types import SimpleNamespace

import msgspec

from tests.api.methods.serving import Served
from txconsul.leader.cluster_identity import ClusterIdentity
from txconsul.leader.takeover import PrimaryAgreement
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.mesh.ca import CARoot
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.records.operator.metadata_keys import ORIGIN_KEY, PRIMARY_KEY
from txconsul.serf.messages import MemberStatus
from txconsul.state.descent import primary_identity_key


def member(id, datacenter, primary, status=MemberStatus.ALIVE):
    """Return a server as gossip describes it."""
    return SimpleNamespace(
        id=id, name=id, datacenter=datacenter, primary_datacenter=primary, names_primary=True, status=status
    )


def identity(descent="", roots="", **fields):
    """Return the identity of a cluster with the server C{a}. Each letter of C{descent} and C{roots} is an ID."""
    fields = {"servers": ("a",), "trust_domain": "t.consul" if roots else "", **fields}
    return ClusterIdentity(descent=tuple(descent), roots=tuple(roots), **fields)


class RoleLeader(Served):
    """
    A leader with a setting C{primary_datacenter}. The methods that prepare its state return the leader.

    @ivar voter: the only one. At first it has the same setting.
    @ivar wan: the servers of other datacenters.
    """

    def __init__(self, primary="dc0"):
        super().__init__()
        self.context.primary = primary
        self.voter, self.wan = member("id-a", "dc1", primary), []
        self.agreement = PrimaryAgreement(
            self.store, self.consensus, "dc1", primary, lambda: [self.voter], lambda: self.wan, self.term
        )

    def with_metadata(self, key, value):
        request = SystemMetadataRequest(op="upsert", entry=SystemMetadataEntry(key=key, value=value))
        self.context.propose(Command.SYSTEM_METADATA, request)
        return self

    def with_own_data(self):
        """Make it a datacenter that was always its own primary, with the origin C{o}."""
        self.context.propose(Command.KVS, KVSRequest(op="set", dir_ent=DirEntry(key=b"a")))
        return self.with_metadata(ORIGIN_KEY, "o")

    def with_identity(self, datacenter, known):
        return self.with_metadata(primary_identity_key(datacenter), msgspec.json.encode(known).decode())

    def with_primary(self, datacenter, known=None):
        """Store the primary that it has accepted. If that is dc1, it was promoted."""
        if known is not None:
            self.with_identity(datacenter, known)
        return self.with_metadata(PRIMARY_KEY, datacenter)

    def with_root(self, id="r", cluster="t", active=True, **fields):
        self.store.tables.ca_roots.put(id, CARoot(id=id, external_trust_domain=cluster, active=active, **fields))
        return self
