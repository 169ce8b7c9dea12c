"""The plugin for pytest, in runs of pytest as users start them."""

import os
import re
import subprocess
import sys
from configparser import ConfigParser
from importlib.util import find_spec
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import long_search
from tests.real.isolation import isolated_if_possible
from tests.waiting import DEADLINE_SECONDS

ROOT = Path(__file__).resolve().parents[3]
PAGE = ROOT / "docs" / "testing.md"
PLUGIN = "txconsul.testing.pytest_plugin"

SERVER = """
import asyncio, os, signal
from urllib.error import HTTPError, URLError
from urllib.request import Request, urlopen

import pytest

del os.environ["CONSUL_CACERT"]
from txconsul.client import BlockingClient, Client, ClientError
from txconsul.client.web.instance_lists import InstanceLists, InstanceQuery

found = []
blocking, asynchronous, far = BlockingClient(), Client(), BlockingClient(datacenter="far")
named = [Client("127.0.0.1:1"), Client(environment={"CONSUL_HTTP_ADDR": "127.0.0.1:2"})]
lists = InstanceLists(Client, 1)  # as in a transport for httpx


def ports():
    instances = lists.get(InstanceQuery("web", "", ""))
    instances.ready.result()
    return [instance.port for instance in instances.result]


def ask(server, path, method="GET", body=None):
    with urlopen(Request(server.url + path, body, method=method)) as answer:
        return answer.headers["X-Consul-Index"], answer.read()


@pytest.fixture(scope="session")
def consul_configuration():
    return {"datacenter": "east"}


def test_write(consul_server):
    ask(consul_server, "/v1/kv/a", "PUT", b"1")
    ask(consul_server, "/v1/agent/service/register", "PUT", b'{"Name": "web"}')
    index, keys = ask(consul_server, "/v1/kv/?keys")
    assert keys == b'["a"]'
    found.append((consul_server, int(index)))


def test_empty(consul_server):
    server, index = found[0]
    assert server == consul_server
    now, services = ask(server, "/v1/catalog/services")
    assert services == b'{"consul":[]}'
    assert int(now) > index
    with pytest.raises(HTTPError, match="404"):
        ask(server, "/v1/kv/a")
    assert b'"Datacenter":"east"' in ask(server, "/v1/agent/self")[1]


def test_clientsOfModule(consul_server, consul_client):
    assert blocking.kv.put("a", "1") and asyncio.run(asynchronous.kv.put("b", "1"))
    assert [entry.key for entry in consul_client.kv.get_all("")] == ["a", "b"]
    assert "X-Consul-Token" not in blocking._connection._addresses[0].settings.credentials
    with pytest.raises(ClientError, match="No path to datacenter"):
        far.kv.get("a")
    assert [client._connection.first_address for client in named] == ["127.0.0.1:1", "127.0.0.1:2"]
    blocking.services.register("web", 81)
    assert ports() == [81]


def test_clientsWithoutFixture():
    assert blocking._connection.first_address == found[0][0].url.removeprefix("http://")


def test_killedClient(consul_server, consul_client):
    assert consul_client.kv.put("a", "1")
    os.kill(consul_server.pid, signal.SIGKILL)


def test_cluster(consul_cluster):
    leader = consul_cluster.leader()
    assert blocking.kv.put("module", "1") and ask(leader, "/v1/kv/module?raw")[1] == b"1"
    assert ports() == []
    ask(leader, "/v1/kv/a", "PUT", b"1")
    leader.stop()
    with pytest.raises(URLError):
        ask(leader, "/v1/kv/a?raw")
    follower = consul_cluster.leader()
    assert follower in consul_cluster and follower != leader
    assert ask(follower, "/v1/kv/a?raw&consistent")[1] == b"1"
    leader.start()
    assert ask(leader, "/v1/kv/a?raw")[1] == b"1"
    assert os.environ["CONSUL_HTTP_ADDR"] == consul_cluster[0].url
    os.kill(leader.pid, signal.SIGKILL)  # the fixture ends without an error all the same
"""

ASYNCIO = """
import pytest
from txconsul.client import Client


@pytest.mark.asyncio
async def test_client(consul_server):
    client = Client()
    await client.kv.put("a", "1")
    assert (await client.kv.get("a")).value == b"1"
"""

WORKERS = """
def test_own(consul_server, worker_id):
    with open(worker_id, "w") as file:
        file.write(str(consul_server.port))
"""

#: The files of one run.
SETTINGS = {
    "conftest.py": """
import json, os
from urllib.request import Request, urlopen
import pytest

@pytest.fixture(scope="session")
def agent(consul_server):
    os.environ["CONSUL_APPLICATION"] = "of a fixture"

    def read():
        headers = {"X-Consul-Token": consul_server.token}
        return json.load(urlopen(Request(os.environ["CONSUL_HTTP_ADDR"] + "/v1/agent/self", headers=headers)))
    return read
""",
    "east/conftest.py": """
import pytest

@pytest.fixture(scope="session")
def consul_configuration():
    return {"datacenter": "east", "node_meta": {"rack": "1", "room": "1"}}
""",
    "east/test_east.py": """
import os
import pytest

pytestmark = pytest.mark.consul_configuration(node_meta={"rack": "2", "row": "2"})
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "secret"}}

@pytest.mark.consul_configuration(node_meta={"row": "3"}, acl=ACL, node_name="own", ports={"http": 18500})
def test_markers(agent, consul_server, consul_client):
    assert consul_client.kv.put("needs/token", "1")
    assert agent()["Config"]["Datacenter"] == "east"
    assert agent()["Meta"].items() >= {"room": "1", "rack": "2", "row": "3"}.items()
    assert (consul_server.name, consul_server.token) == ("own", "secret")

@pytest.mark.xfail(raises=RuntimeError, strict=True)
@pytest.mark.consul_configuration(datacentre="x")
def test_invalid(consul_server):
    pass

RACKS = [pytest.param(rack, marks=pytest.mark.consul_configuration(node_meta={"rack": rack})) for rack in "45"]

@pytest.mark.parametrize("rack", RACKS)
def test_parameters(agent, rack):
    assert agent()["Meta"]["rack"] == rack
    found = {name: value for name, value in os.environ.items() if name.startswith("CONSUL_")}
    assert found.keys() == {"CONSUL_HTTP_ADDR", "CONSUL_APPLICATION"}
    os.environ["CONSUL_HTTP_TOKEN"] = "left behind"
""",
    "test_it.py": """
import os
import pytest

@pytest.fixture
def consul_configuration():
    return {"datacenter": "west"}

@pytest.fixture(scope="module")
def datacenter(agent):
    return agent()["Config"]["Datacenter"]

def test_widerFixture(datacenter):
    assert datacenter == "west"

class TestOwnFixture:
    @pytest.fixture
    def consul_server(self):
        return "own"

    @pytest.mark.skipif(pytest.version_tuple < (9,), reason="it cannot be told from an override that uses ours")
    def test_untouched(self, consul_server):
        test_restored()

def test_restored():
    assert [os.environ[f"CONSUL_{name}"] for name in ("HTTP_ADDR", "HTTP_TOKEN", "CACERT")] == ["developer's"] * 3
""",
}

CHILDREN = """
import multiprocessing, os
import pytest

def variables():
    return [os.environ.get(f"CONSUL_HTTP_{name}") for name in ("ADDR", "TOKEN")]

def in_worker(method):
    with multiprocessing.get_context(method).Pool(1) as pool:
        return pool.apply(variables)

def test_before():
    assert in_worker("forkserver") == ["developer's"] * 2

@pytest.mark.parametrize("method", [None, "forkserver", "spawn"])
def test_server(consul_server, method):
    assert in_worker(method) == [consul_server.url, None]

def test_after():
    test_before()
"""

WINDOWS = """
import sys
import pytest

@pytest.fixture(scope="session", autouse=True)
def windows():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("txconsul.testing.pytest_plugin.sys", type("sys", (), {"platform": "win32"}))
        yield

def test_other():
    assert "txconsul.testing.server_process" not in sys.modules

def test_server(consul_server):
    pass

def test_cluster(consul_cluster):
    pass
"""


class PytestTests(SynchronousTestCase):
    """Skipped without pytest."""

    def setUp(self) -> None:
        self.needs("pytest")
        self.directory = Path(self.mktemp())
        self.directory.mkdir()

    def needs(self, module: str) -> None:
        """Skip the test if a library is missing."""
        if find_spec(module) is None:
            self.skipTest(f"there is no {module}")

    def run_pytest(self, code: str, *arguments: str, status: int = 0, prefix: tuple[str, ...] = ()) -> str:
        """Run a module of tests as a developer who has a Consul of their own, and return the output."""
        (self.directory / "test_it.py").write_text(code)
        environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        environment |= dict.fromkeys(("CONSUL_HTTP_ADDR", "CONSUL_HTTP_TOKEN", "CONSUL_CACERT"), "developer's")
        command = [sys.executable, "-m", "pytest", "-q", "--strict-markers", "-p", PLUGIN, *arguments, "test_it.py"]
        done = subprocess.run(
            [*prefix, *command],
            cwd=self.directory,
            env=environment,
            capture_output=True,
            text=True,
            timeout=DEADLINE_SECONDS,
        )
        self.assertEqual(done.returncode, status, done.stdout + done.stderr)
        return done.stdout

    def test_servers(self) -> None:
        """Each test finds its server empty, with higher indexes; a cluster survives the loss of its leader."""
        self.assertIn("6 passed", self.run_pytest(SERVER))

    def test_children(self) -> None:
        """Worker processes reach their test's server, also from a fork server that an earlier test has started."""
        self.assertIn("5 passed", self.run_pytest(CHILDREN))

    def test_recovery(self) -> None:
        """Whatever a test does to the server, the next one finds it new."""
        code = Path(__file__).with_name("recovery.py").read_text()
        # Outside a namespace, another test could take the ports of a killed server before it starts again.
        self.assertIn("33 passed", self.run_pytest(code, prefix=isolated_if_possible()))

    def test_settings(self) -> None:
        """Each test has the settings of its directory, file and markers, and its own environment variables."""
        (self.directory / "east").mkdir()
        for name, code in SETTINGS.items():
            (self.directory / name).write_text(code)
        self.assertIn(" 1 xfailed", self.run_pytest(SETTINGS["test_it.py"], "east"))

    def test_windows(self) -> None:
        """Where C{sys.platform} says Windows, the fixtures name the reason, and other tests run."""
        output = self.run_pytest(WINDOWS, status=1)
        self.assertIn("1 passed, 2 errors", output)
        self.assertEqual(output.count("\ntxconsul's fixtures run an agent, which needs Linux, macOS or WSL.\n"), 2)

    def test_asyncio(self) -> None:
        """Tests of pytest-asyncio can use the server."""
        self.needs("pytest_asyncio")
        self.assertIn("1 passed", self.run_pytest(ASYNCIO, "-p", "pytest_asyncio.plugin"))

    @long_search
    def test_workers(self) -> None:
        """Each worker of pytest-xdist has its own server."""
        self.needs("xdist")
        self.run_pytest(WORKERS, "-p", "xdist.plugin", "--dist=each", "--tx=2*popen")
        ports = {(self.directory / name).read_text() for name in ("gw0", "gw1")}
        self.assertEqual(len(ports), 2)

    def test_documentation(self) -> None:
        """The examples in docs/testing.md pass."""
        if not PAGE.is_file():
            self.skipTest("there is no documentation beside the tests")
        self.needs("consul")
        section = PAGE.read_text().partition("\n## With pytest\n")[2].partition("\n## ")[0]
        examples = re.findall(r"```python\n(.*?)```", section, re.DOTALL)
        self.assertIn("4 passed", self.run_pytest("\n".join(examples)))

    def test_applicationInTheMesh(self) -> None:
        """The example with C{start_uvicorn} passes."""
        if not PAGE.is_file():
            self.skipTest("there is no documentation beside the tests")
        section = PAGE.read_text().partition("\n## An application in the mesh\n")[2]
        (self.directory / "main.py").write_text("from txconsul.demo.api import app")
        self.assertIn("1 passed", self.run_pytest(re.findall(r"```python\n(.*?)```", section, re.DOTALL)[0]))

    def test_costsNothing(self) -> None:
        """
        Importing the pytest plugin loads no module of Twisted and no other part of txconsul, and C{setup.cfg} registers
        it as an entry point.
        """
        code = (
            f"import sys, {PLUGIN}; print(*(name for name in sys.modules if name.startswith(('txconsul', 'twisted'))))"
        )
        done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True)
        self.assertEqual(set(done.stdout.split()), {"txconsul", "txconsul.testing", PLUGIN})
        configuration = ConfigParser()
        configuration.read(ROOT / "setup.cfg")
        self.assertIn(f"txconsul = {PLUGIN}", configuration["options.entry_points"]["pytest11"])
