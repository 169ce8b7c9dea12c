"""
Fixtures for pytest; see docs/testing.md. pytest imports this module in every run, so it imports nothing of txconsul
until a test uses a fixture.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from txconsul.testing.server_process import ConsulCluster, ConsulServer, ServerProcess

_SERVER = pytest.StashKey["ConsulServer"]()


@pytest.fixture(scope="session")
def consul_configuration() -> dict[str, object]:
    """Settings for the servers of C{consul_server} and C{consul_cluster}, as in a configuration file. Override it."""
    return {}


@pytest.fixture(scope="session")
def _consul_process() -> Iterator[ServerProcess]:
    from txconsul.testing.server_process import ServerProcess

    process = ServerProcess()
    yield process
    process.close()


@pytest.fixture(scope="session")
def consul_server(
    request: pytest.FixtureRequest, _consul_process: ServerProcess, consul_configuration: dict[str, object]
) -> Iterator[ConsulServer]:
    """A real Consul server on free ports of this machine. Each test finds it empty."""
    (server,) = _consul_process.start(1, consul_configuration)
    request.config.stash[_SERVER] = server
    yield server
    del request.config.stash[_SERVER]


@pytest.fixture
def consul_cluster(_consul_process: ServerProcess, consul_configuration: dict[str, object]) -> Iterator[ConsulCluster]:
    """Three real servers that form a datacenter, new for each test."""
    from txconsul.testing.server_process import ConsulCluster

    cluster = ConsulCluster(_consul_process, _consul_process.start(3, consul_configuration))
    cluster.leader()
    yield cluster
    cluster.stop()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Empty the server's state before the fixtures of a test that uses it. A server that has just started is empty."""
    if _SERVER in item.config.stash and "consul_server" in getattr(item, "fixturenames", ()):
        item.config.stash[_SERVER].reset()
