"""A changed C{encrypt} counts only if the agent has made its keyrings itself, and has never used them."""

import json
from base64 import b64encode
from pathlib import Path
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.configuring import host_info
from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.unused_keyrings import FILE
from txconsul.configuration import agent_flags, load
from txconsul.testing import MemoryCluster

FIRST, SECOND, THIRD = (bytes([number]) * 32 for number in (1, 2, 3))
ADDRESSES = {"one": "10.0.0.1", "two": "10.0.0.2"}


class ChangedKeyTests(SynchronousTestCase):
    def open(self, key, name="one"):
        """Start the pools of a server. Only "one" has a directory."""
        address = ADDRESSES[name]
        values = {"server": True, "node_name": name, "bind_addr": address, "data_dir": str(self.directory)}
        configuration = load(agent_flags([]), host=host_info(), defaults={**values, "encrypt": b64encode(key).decode()})
        pools = Pools(
            configuration,
            f"11111111-2222-3333-4444-00000000000{address[-1]}",
            self.hosts[name],
            failed=lambda reason: reason.raiseException(),
            random=Random(1),
            directory=str(self.directory) if name == "one" else "",
        )
        pools.startService()
        self.cluster.result(pools.when_open())
        return pools

    def meet(self, pools, wan):
        other = self.open(FIRST, "two")
        self.cluster.result(other.join(["10.0.0.1"], wan=wan))
        self.cluster.result(other.stopService())

    def change_keys(self, pool, *changes):
        for operation, key in changes:
            self.cluster.result(pool.change_keys(operation, key))

    def lose_snapshots(self):
        for path in self.directory.glob("*.snapshot"):
            path.unlink()

    def keys_after(self, running, stopped, encrypt):
        """Run with the first key, and restart with C{encrypt}. Return the keys of the LAN and the WAN pool."""
        self.cluster, self.directory = MemoryCluster(0), Path(self.mktemp())
        self.directory.mkdir()
        self.hosts = {name: self.cluster.wire.host(name, address) for name, address in ADDRESSES.items()}
        pools = self.open(FIRST)
        self.record = (self.directory / FILE).read_bytes()
        running(pools)
        self.cluster.result(pools.stopService())
        stopped()
        pools = self.open(encrypt)
        self.cluster.result(pools.stopService())
        return pools.lan.keyring.keys, pools.wan.keyring.keys

    @slow
    def test_table(self):
        """
        A changed C{encrypt} key replaces the stored keyrings only if the agent created them itself and never used them.
        The stored keys stay if it has met another member, keys were rotated or copied in, or its record is missing or
        damaged.
        """

        def nothing(pools=None):
            pass

        def keep_record():
            (self.directory / FILE).write_bytes(self.record)

        def copy_keyring():
            (self.directory / "local.keyring").write_text(json.dumps([b64encode(THIRD).decode()]))

        def rotate(pools):
            for pool in (pools.lan, pools.wan):
                self.change_keys(pool, ("install", THIRD), ("use", THIRD), ("remove", FIRST))

        def corrected_before():
            self.cluster.result(self.open(THIRD).stopService())

        table = {
            "alone": (nothing, nothing, SECOND, SECOND, SECOND),
            "corrected twice": (nothing, corrected_before, SECOND, SECOND, SECOND),
            "met in the LAN": (lambda pools: self.meet(pools, False), self.lose_snapshots, SECOND, FIRST, FIRST),
            "met in the WAN": (lambda pools: self.meet(pools, True), self.lose_snapshots, SECOND, FIRST, FIRST),
            "met by an earlier release": (lambda pools: self.meet(pools, False), keep_record, SECOND, FIRST, FIRST),
            "of an earlier release": (nothing, lambda: (self.directory / FILE).unlink(), SECOND, FIRST, FIRST),
            "damaged record": (nothing, lambda: (self.directory / FILE).write_bytes(b"\xff"), SECOND, FIRST, FIRST),
            "copied keyring": (nothing, copy_keyring, SECOND, THIRD, FIRST),
            "rotated out": (rotate, nothing, FIRST, THIRD, THIRD),
            "rotated out before a crash": (rotate, keep_record, FIRST, THIRD, THIRD),
            "rotated, and changed": (rotate, keep_record, SECOND, THIRD, THIRD),
        }
        for name, (running, stopped, encrypt, lan, wan) in table.items():
            self.assertEqual(self.keys_after(running, stopped, encrypt), ([lan], [wan]), name)
