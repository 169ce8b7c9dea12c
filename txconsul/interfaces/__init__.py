"""
All interfaces with exchangeable implementations, with one module for each subject. Import them from this package.

Plugins, networks and stores have contract tests in L{txconsul.testing.contracts}, which run for every implementation.
"""

from txconsul.interfaces.auth import IAuthMethod, IAuthMethodFactory
from txconsul.interfaces.ca import ICAProvider, ICAProviderFactory, IExternalCAProvider, IPrimaryCAProvider
from txconsul.interfaces.checks import ICheck, ICheckKind
from txconsul.interfaces.metrics import IMetricExporter, IMetricExporterFactory, IMetricSink
from txconsul.interfaces.network import (
    IAddressProvider,
    ICaller,
    IMemberTransport,
    INetwork,
    IQueuedDatagramTransport,
    ISecureNetwork,
    IServerNetwork,
    ISinglePortNetwork,
    ITransportProvider,
)
from txconsul.interfaces.raft import IRaftTransport, ISnapshotReceiver, IStateMachine
from txconsul.interfaces.storage import (
    IHistoryStore,
    ILogStore,
    IRaftStoreProvider,
    IReservingLogStore,
    ISnapshotSink,
    ISnapshotStore,
    IStableStore,
)

__all__ = [
    "IAddressProvider",
    "IAuthMethod",
    "IAuthMethodFactory",
    "ICAProvider",
    "ICAProviderFactory",
    "ICaller",
    "ICheck",
    "ICheckKind",
    "IExternalCAProvider",
    "IHistoryStore",
    "ILogStore",
    "IMemberTransport",
    "IMetricExporter",
    "IMetricExporterFactory",
    "IMetricSink",
    "INetwork",
    "IPrimaryCAProvider",
    "IQueuedDatagramTransport",
    "IRaftStoreProvider",
    "IRaftTransport",
    "IReservingLogStore",
    "ISecureNetwork",
    "IServerNetwork",
    "ISinglePortNetwork",
    "ISnapshotReceiver",
    "ISnapshotSink",
    "ISnapshotStore",
    "IStableStore",
    "IStateMachine",
    "ITransportProvider",
]
