"""
Fixtures for pytest; see docs/testing.md. pytest imports this module in every run, on every system. So it imports
nothing of txconsul until a test uses a fixture.

C{consul_server} has the scope of the session, so that fixtures of any scope can use it. But its state and settings
belong to one test: C{_consul_reset} sets them before all other fixtures of that test.

The management token is not put into C{CONSUL_HTTP_TOKEN}. py-consul prefers that variable to C{Consul(token=...)}, so a
test of a limited token would run with all permissions.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING
lazy import multiprocessing

import pytest

if TYPE_CHECKING:
    from txconsul.client import BlockingClient
    from txconsul.testing.process_cluster import ProcessAgent, ProcessCluster
    from txconsul.testing.server_process import ConsulCluster, ConsulServer, ServerProcess

_MARKER = "consul_configuration"


class _InheritedVariables:
    """
    Gives a child of C{multiprocessing} the variables that its parent has when it starts the child. A fork server would
    give it those of its own start, which may name the developer's Consul.
    """

    def __reduce__(self) -> tuple[object, ...]:
        return _inherit, ({name: value for name, value in os.environ.items() if name.startswith("CONSUL_")},)


def _inherit(variables: dict[str, str]) -> _InheritedVariables:
    """Replace Consul's variables, in the child that unpickles L{_InheritedVariables}."""
    for name in [name for name in os.environ if name.startswith("CONSUL_")]:
        del os.environ[name]
    os.environ.update(variables)
    _read_addresses_again()
    return _InheritedVariables()


def _read_addresses_again() -> None:
    """Let the clients that exist already follow the variables."""
    if module := sys.modules.get("txconsul.client.connection"):
        for reader, read_again in list(module.ADDRESS_READERS.items()):
            read_again(reader)


class _Variables:
    """Changes the environment variables for one test at a time."""

    def __init__(self) -> None:
        # Only these are the developer's. Later ones were set by fixtures, perhaps for several tests.
        self._inherited = [name for name in os.environ if name.startswith("CONSUL_")]
        self._saved: dict[str, str | None] = {}

    def point_at(self, server: ConsulServer | ProcessAgent) -> None:
        """Let clients find this server and no other, unless the test has one already. They get no token."""
        if self._saved:
            return
        names = {*self._inherited, *(name for name in os.environ if name.startswith("CONSUL_HTTP_"))}
        self._saved = {name: os.environ.pop(name, None) for name in names | {"CONSUL_HTTP_ADDR", "CONSUL_HTTP_TOKEN"}}
        os.environ["CONSUL_HTTP_ADDR"] = server.url
        # Each new process gets a copy of these settings, whatever its start method. No public hook has that effect.
        multiprocessing.current_process()._config["txconsul"] = _InheritedVariables()  # type: ignore[attr-defined]
        _read_addresses_again()  # they never go back: a wider fixture may still clean up through them

    def restore(self) -> None:
        """Undo L{point_at}."""
        while self._saved:
            name, value = self._saved.popitem()
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value


_VARIABLES = pytest.StashKey[_Variables]()
_TEST = pytest.StashKey[pytest.Item]()
_SERVER = pytest.StashKey["ConsulServer"]()


def _merged(base: Mapping[str, object], changes: Mapping[str, object]) -> dict[str, object]:
    """Both settings; blocks such as C{acl} are merged, too."""
    merged = dict(base)
    for key, value in changes.items():
        old = merged.get(key)
        merged[key] = _merged(old, value) if isinstance(old, Mapping) and isinstance(value, Mapping) else value
    return merged


def _settings(request: pytest.FixtureRequest) -> dict[str, object]:
    """The settings of the running test: its C{consul_configuration}, then the markers of module, class and function."""
    layers = [request.getfixturevalue("consul_configuration")]
    for marker in reversed([*request.config.stash[_TEST].iter_markers(_MARKER)]):
        layers += [*marker.args, marker.kwargs]
    settings: dict[str, object] = {}
    for layer in layers:
        if not isinstance(layer, Mapping):
            raise TypeError(f"consul_configuration must be a dict of settings, not {type(layer).__name__}")
        settings = _merged(settings, layer)
    return settings


def _refuse_windows() -> None:
    if sys.platform == "win32":
        pytest.fail("txconsul's fixtures run an agent, which needs Linux, macOS or WSL.", pytrace=False)


def _prepare(request: pytest.FixtureRequest, process: ServerProcess) -> ConsulServer:
    """Give the running test an empty server with its settings."""
    stash = request.config.stash
    if _SERVER in stash:
        process.replace(stash[_SERVER], _settings(request))
    else:
        (stash[_SERVER],) = process.start(1, _settings(request))
    stash[_VARIABLES].point_at(stash[_SERVER])
    return stash[_SERVER]


@pytest.fixture(scope="session")
def consul_configuration() -> dict[str, object]:
    """Settings for the agents of txconsul's fixtures, as in a configuration file. Override it."""
    return {}


@pytest.fixture(scope="session")
def _consul_process(pytestconfig: pytest.Config) -> Iterator[ServerProcess]:
    _refuse_windows()
    from txconsul.testing.server_process import ServerProcess

    process = ServerProcess()
    yield process
    if _SERVER in pytestconfig.stash:
        del pytestconfig.stash[_SERVER]
    process.close()


@pytest.fixture
def _consul_reset(request: pytest.FixtureRequest, _consul_process: ServerProcess) -> None:
    _prepare(request, _consul_process)


@pytest.fixture(scope="session")
def _consul_server(request: pytest.FixtureRequest, _consul_process: ServerProcess) -> ConsulServer:
    """By this name, L{pytest_runtest_setup} tells our C{consul_server} from a project's own."""
    return request.config.stash.get(_SERVER, None) or _prepare(request, _consul_process)


@pytest.fixture(scope="session")
def consul_server(_consul_server: ConsulServer) -> ConsulServer:
    """A real Consul server on free ports of this machine, named by C{CONSUL_HTTP_ADDR}. Each test finds it empty."""
    return _consul_server


@pytest.fixture
def consul_client(consul_server: ConsulServer) -> Iterator[BlockingClient]:
    """A blocking client of C{consul_server}, with its token. It is closed after the test."""
    from txconsul.client import BlockingClient

    with BlockingClient(consul_server.url, token=consul_server.token, environment={}) as client:
        yield client


@pytest.fixture
def consul_cluster(request: pytest.FixtureRequest, _consul_process: ServerProcess) -> Iterator[ConsulCluster]:
    """Three real servers that form a datacenter, new for each test."""
    from txconsul.testing.server_process import ConsulCluster

    cluster = ConsulCluster(_consul_process, _consul_process.start(3, _settings(request)))
    cluster.leader()
    request.config.stash[_VARIABLES].point_at(cluster[0])
    yield cluster
    cluster.stop()


@pytest.fixture
def consul_datacenters(request: pytest.FixtureRequest) -> Iterator[ProcessCluster]:
    """Two secured datacenters of processes, new for each test. The marker of this name chooses other sizes."""
    _refuse_windows()
    from txconsul.testing.process_cluster import ProcessCluster

    sizes = request.node.get_closest_marker("consul_datacenters")
    with ProcessCluster(configuration=_settings(request), **(sizes.kwargs if sizes else {})) as cluster:
        request.config.stash[_VARIABLES].point_at(cluster.agents.get("dc1-client1") or cluster["dc1-server1"])
        yield cluster


def pytest_configure(config: pytest.Config) -> None:
    """Declare the markers."""
    config.addinivalue_line("markers", f"{_MARKER}(**settings): settings for the agents of txconsul's fixtures")
    config.addinivalue_line("markers", "consul_datacenters(datacenters, servers, clients): sizes for that fixture")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Let C{_consul_reset} be the first fixture of a test that uses the server."""
    stash = item.config.stash
    stash[_TEST] = item
    if _VARIABLES not in stash:
        stash[_VARIABLES] = _Variables()
    names: list[str] = getattr(item, "fixturenames", [])
    if "_consul_server" in names and "_consul_reset" not in names:
        names.insert(0, "_consul_reset")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Iterator[None]:
    """Restore the environment variables when the test's fixtures have ended."""
    yield
    if _VARIABLES in item.config.stash:
        item.config.stash[_VARIABLES].restore()
