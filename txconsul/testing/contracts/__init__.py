"""Contract tests of the interfaces that users can provide: a test case of your provider inherits them."""

from __future__ import annotations

from txconsul.testing.contracts.auth_methods import AuthMethodContract
from txconsul.testing.contracts.authorities import CAProviderContract
from txconsul.testing.contracts.checks_and_addresses import AddressProviderContract, CheckKindContract
from txconsul.testing.contracts.exporters import MetricExporterContract
from txconsul.testing.contracts.networks import NetworkContract, SocketContract
from txconsul.testing.contracts.state_machines import StateMachineContract
from txconsul.testing.contracts.stores import (
    LogStoreContract,
    RaftStoreProviderContract,
    SnapshotStoreContract,
    StableStoreContract,
)
from txconsul.testing.contracts.transports import TransportContract

__all__ = [
    "AddressProviderContract",
    "AuthMethodContract",
    "CAProviderContract",
    "CheckKindContract",
    "LogStoreContract",
    "MetricExporterContract",
    "NetworkContract",
    "RaftStoreProviderContract",
    "SnapshotStoreContract",
    "SocketContract",
    "StableStoreContract",
    "StateMachineContract",
    "TransportContract",
]
