"""A snapshot of an older Consul is restored under a running leader."""

from collections.abc import Callable
from typing import Any

from tests import slow
from tests.agent.cluster.job_statuses import statuses
from tests.clusters import MemoryClusterTestCase
from tests.leader.old_data import OLD_KEY_IDS, add_default_protocol, add_intentions, move_key
from tests.state.driving import rows
from txconsul.records.command import Command
from txconsul.records.mesh.ca import CAConfiguration
from txconsul.state.store import Store
from txconsul.testing import MemoryAgent


def store_of(server: MemoryAgent) -> Store:
    agent: Any = server.agent
    store: Store = agent.delegate.server.store
    return store


def is_allowed(agent: MemoryAgent, source: str = "web") -> bool:
    response = agent.ask("GET", f"/v1/connect/intentions/check?source={source}&destination=db&stale")
    allowed: bool = response.json()["Allowed"]
    return allowed


class OldSnapshotTests(MemoryClusterTestCase):
    def leader(self, datacenter: str = "dc1") -> MemoryAgent:
        leader = self.cluster.leader(datacenter)
        assert leader is not None
        return leader

    def restore(self, make_old: Callable[[Store], object], datacenter: str = "dc1") -> None:
        """Change the leader's tables, and restore their snapshot."""
        leader = self.leader(datacenter)
        make_old(store_of(leader))
        self.assertEqual(leader.ask("PUT", "/v1/snapshot", leader.ask("GET", "/v1/snapshot").body).status, 200)

    def is_converted(self, server: MemoryAgent) -> bool:
        return Command.INTENTION not in store_of(server).tables.preserved

    @slow
    def test_mesh(self) -> None:
        """
        After the restore of a snapshot in an older Consul's format, every server has its default protocol and
        intentions, can issue certificates, and has the same state as the leader.
        """

        def make_old(store: Store) -> None:
            add_default_protocol(store)
            add_intentions(store, "web db deny")
            move_key(store, OLD_KEY_IDS[0])

        self.start(3, seconds=2)
        self.restore(make_old)
        self.cluster.advance(3)
        for server in self.cluster.servers:
            self.assertEqual(server.ask("GET", "/v1/discovery-chain/db").json()["Chain"]["Protocol"], "http")
            self.assertEqual(server.ask("GET", "/v1/agent/connect/ca/leaf/web").status, 200)
            self.assertFalse(is_allowed(server))
            self.assertTrue(self.is_converted(server))
        self.cluster.advance(1)
        for server in self.cluster.servers:
            self.assertEqual(rows(store_of(server)), rows(store_of(self.leader())))

    def test_blankAuthority(self) -> None:
        """
        After the restore of a snapshot with a blank CA configuration and no roots, the leader can issue certificates.
        """

        def make_old(store: Store) -> None:
            store.tables.ca_config.put("", CAConfiguration())
            for id in [*store.tables.ca_roots.rows]:
                store.tables.ca_roots.remove(id)

        self.start(1, seconds=2)
        self.restore(make_old)
        self.assertEqual(self.leader().ask("GET", "/v1/agent/connect/ca/leaf/web").status, 200)

    def test_secondRestore(self) -> None:
        """
        The leader converts intentions of the old format only once no restore is running. Until then the old intentions
        still apply.
        """
        self.start(1, seconds=2)
        agent: Any = self.leader().agent
        restoring = self.patch(type(agent.delegate.server.context.consensus), "is_restoring", True)
        self.restore(lambda store: add_intentions(store, "web db deny"))
        self.cluster.advance(2)
        self.assertFalse(self.is_converted(self.leader()))
        self.assertFalse(is_allowed(self.leader()))
        restoring.restore()
        self.cluster.until(lambda: self.is_converted(self.leader()))

    @slow
    def test_secondary(self) -> None:
        """A secondary keeps its old intentions until the primary has converted its own, and it has the entries."""
        self.start(1, datacenters=("dc1", "dc2"), configuration={"primary_datacenter": "dc1"}, seconds=2)
        primary, secondary = self.leader(), self.leader("dc2")
        agent: Any = primary.agent
        duty = next(
            one for one in agent.delegate.server.duties if getattr(getattr(one, "_duty", None), "name", "") == "repairs"
        )
        waiting = self.patch(duty._duty, "_check", lambda: None)
        self.restore(lambda store: (add_default_protocol(store), add_intentions(store, "web db deny")))
        self.cluster.until(lambda: not is_allowed(secondary))
        self.restore(lambda store: add_intentions(store, "web db deny", "api db deny"), "dc2")
        self.cluster.advance(10)
        self.assertFalse(is_allowed(secondary, "api"))
        self.assertTrue(statuses(secondary)["repairs", ""].is_failing)
        waiting.restore()
        duty._duty._check()
        self.cluster.until(lambda: is_allowed(secondary) or self.is_converted(secondary))
        self.assertEqual((is_allowed(secondary), is_allowed(secondary, "api")), (False, True))
        self.assertEqual(secondary.ask("GET", "/v1/discovery-chain/db").json()["Chain"]["Protocol"], "http")
        self.assertFalse(statuses(secondary)["repairs", ""].is_failing)
