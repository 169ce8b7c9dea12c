"""
The agent's information about itself and its machine, for C{/v1/agent/self}, C{host} and C{metrics}.

Source: Consul's documentation of the agent HTTP API and of C{consul info}.
"""

from __future__ import annotations

import os
import platform
import threading
from collections.abc import Callable, Iterable
from functools import partial

import msgspec
from twisted.internet.defer import Deferred

from txconsul import CONSUL_VERSION, RELEASE_DATE, __version__
from txconsul.agent.delegate import Delegate
from txconsul.agent.introspection.host_info import machine
from txconsul.agent.introspection.profiles import Profiles
from txconsul.agent.listeners.https import serves_envoys
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.running_checks import RunningChecks
from txconsul.agent.logs.streams import LogStreams
from txconsul.agent.monitoring.telemetry import Telemetry
from txconsul.agent.pools.members import member_of, members_of
from txconsul.agent.pools.pools import Pools
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.errors import NotFound
from txconsul.records.catalog.coordinates import Position
from txconsul.records.codec.json import PlainMap
from txconsul.storage.disk_thread import Worker
from txconsul.storage.limited_worker import LimitedWorker

#: The Envoy versions that were tested with this configuration.
ENVOY_VERSIONS = ("1.40.2", "1.39.3", "1.36.2")

#: Go's names of the processor architectures.
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


class AgentInfo(msgspec.Struct, frozen=True, kw_only=True):
    """
    The facts about an agent that do not change while it runs.

    @ivar outline: the part of the configuration that clients rely on.
    @ivar xds: the ports of the xDS server; None without one.
    """

    outline: dict[str, object]
    node_meta: dict[str, str]
    xds: dict[str, object] | None = None


class Introspection:
    """
    What C{/v1/agent/self} and the related routes report of this agent and its machine.

    @param debug: returns the whole current configuration, without secrets.
    @param coordinate: returns the network coordinates; None if not known.
    @param stats: returns the agent's statistics, by topic.
    @param pools: the gossip pools.
    @param profiles: creates profiles of the process; None if they are disabled.
    @param worker: reads the facts about the machine.
    @ivar info: may be replaced at any time.
    @ivar log: the clients that follow the log.
    """

    def __init__(
        self,
        info: AgentInfo,
        debug: Callable[[], dict[str, object]],
        coordinate: Callable[[], Position | None],
        stats: Callable[[], dict[str, dict[str, str]]],
        telemetry: Telemetry,
        pools: Pools,
        profiles: Callable[[], Profiles | None] = lambda: None,
        worker: Worker | None = None,
    ) -> None:
        self.info = info
        self._debug = debug
        self._coordinate = coordinate
        self._stats = stats
        self._telemetry = telemetry
        self._pools = pools
        self._profiles = profiles
        self.log = LogStreams()
        self.follow_log = self.log.follow
        self.follow_metrics = telemetry.follow
        self.metrics = telemetry.metrics.document
        self.exposed_metrics = telemetry.metrics.prometheus_metrics
        self.host = partial(LimitedWorker(worker).run, machine)

    def document(self) -> dict[str, object]:
        """Return the configuration and the current state of the agent."""
        document: dict[str, object] = {
            "Config": self.info.outline,
            "DebugConfig": self._debug(),
            "Coord": self._coordinate(),
            "Member": member_of(self._pools.lan),
            "Stats": PlainMap(self._stats()),
            "Meta": self.info.node_meta,
        }
        if self.info.xds is not None:
            document["xDS"] = self.info.xds
        return document

    def profile(self, name: str, seconds: int, as_text: bool) -> bytes | Deferred[bytes]:
        profiles = self._profiles()
        if profiles is None:
            raise NotFound("Profiles need enable_debug = true in this agent's configuration")
        return profiles.make(name, seconds, as_text)

    def members(self, wan: bool = False) -> Iterable[dict[str, object]] | None:
        pool = self._pools.wan if wan else self._pools.lan
        return None if pool is None else members_of(pool)

    def version(self) -> dict[str, str]:
        """Return the version of the program."""
        return {"SHA": "", "BuildDate": RELEASE_DATE, "HumanVersion": CONSUL_VERSION, "FIPS": ""}

    def end(self) -> None:
        """The agent stops: end all streams."""
        self.log.end()
        self._telemetry.end()


def xds(configuration: AgentConfiguration) -> dict[str, object] | None:
    """Return the ports of the xDS server; None without one."""
    port = configuration.ports.grpc
    tls_port = configuration.ports.grpc_tls if serves_envoys(configuration) else -1
    if port <= 0 and tls_port <= 0:
        return None
    return {
        "SupportedProxies": {"envoy": ENVOY_VERSIONS},
        "Port": port if tls_port <= 0 else tls_port,
        "Ports": {"Plaintext": port, "TLS": tls_port},
    }


def agent_info(configuration: AgentConfiguration, node_id: str) -> AgentInfo:
    """Return all static facts of the agent."""
    return AgentInfo(
        outline={
            "Datacenter": configuration.datacenter,
            "PrimaryDatacenter": configuration.primary_datacenter,
            "NodeName": configuration.node_name,
            "NodeID": node_id,
            "Revision": "",
            "Server": configuration.server,
            "Version": CONSUL_VERSION,
            "BuildDate": RELEASE_DATE,
        },
        # with the keys that every Consul node has
        node_meta={"consul-network-segment": "", "consul-version": CONSUL_VERSION, **configuration.node_meta},
        xds=xds(configuration),
    )


def agent_stats(
    delegate: Delegate, pools: Pools, local: LocalState, checks: RunningChecks, transports: dict[str, str]
) -> dict[str, dict[str, str]]:
    """Return C{Stats} of C{/v1/agent/self}, by topic. @param transports: their names, by link."""
    return {
        "agent": {
            "check_monitors": str(checks.count(ttl=False)),
            "check_ttls": str(checks.count(ttl=True)),
            "checks": str(len(local.current_checks())),
            "services": str(len(local.current_services())),
        },
        "build": {
            "prerelease": f"txconsul{__version__}",  # forks of Consul have their names here, too
            "revision": "",
            "version": CONSUL_VERSION,
            "version_metadata": "",
        },
        **delegate.stats(),
        "runtime": _runtime_stats(),
        **pools.stats(),
        "transports": transports,
    }


def _runtime_stats() -> dict[str, str]:
    """Return facts about the runtime: Python and its threads, where Consul has Go's."""
    machine = platform.machine()
    return {
        "arch": _ARCHITECTURES.get(machine, machine),
        "cpu_count": str(os.cpu_count() or 1),
        "goroutines": str(threading.active_count()),
        "max_procs": "1",
        "os": platform.system().lower(),
        "version": f"python{platform.python_version()}",
    }
