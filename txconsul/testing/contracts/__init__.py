"""Contract tests of the interfaces that users can provide: a test case of your provider inherits them."""

from __future__ import annotations

from txconsul.testing.contracts.networks import NetworkContract, SocketContract
from txconsul.testing.contracts.stores import LogStoreContract, SnapshotStoreContract, StableStoreContract

__all__ = ["LogStoreContract", "NetworkContract", "SnapshotStoreContract", "SocketContract", "StableStoreContract"]
