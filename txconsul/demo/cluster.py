"""
The demo's cluster: C{web} in dc1 calls C{db} through the mesh, in another datacenter if its own has none.

If uvicorn is installed, the proxy of C{web} also leads to C{api}, which has an intention for each request.

Unlike a cluster with default settings, the demo has quicker elections, and gives new servers a vote sooner. It waits
longer before it counts a silent agent as failed, does not remove failed servers, and answers DNS from the cache.
"""

from __future__ import annotations

import json
import re
import tempfile
from contextlib import suppress
from functools import partial
from importlib import metadata
from pathlib import Path
from typing import Self

from txconsul.system.file_locks import user_id
from txconsul.testing.process_cluster import HOST, TOKEN_FILE, ProcessAgent, ProcessCluster, fetch
from txconsul.testing.supervisor import ClusterError, Supervisor

#: The environment variable with the directory of the demo that commands control.
VARIABLE = "TXCONSUL_DEMO"

_KEYS = {
    "config/db/connections": 20,
    "config/web/settings": {"title": "Shop", "page_size": 25},
    "features/new-checkout": True,
}
_API_PERMISSIONS = [
    {"Action": "deny", "HTTP": {"PathPrefix": "/admin"}},
    {"Action": "allow", "HTTP": {"Methods": ["GET"]}},
]


class DemoCluster(ProcessCluster):
    """
    Adds services, keys and backups to the agents.

    @ivar service_ports: the ports with plain HTTP, by the name of the program, such as C{dc1-web}. That of
        C{dc1-api} belongs to the proxy of C{web}.
    """

    service_ports: dict[str, int]
    _prefix = "txconsul-demo-"

    @classmethod
    def find(cls, directory: str) -> Self:
        """
        Return the demo that another process of this user runs.

        @param directory: its directory; empty if it is the only one.
        @raise ClusterError: there is none, there are several, or it still starts.
        """
        candidates = [Path(directory)] if directory else Path(tempfile.gettempdir()).glob(f"{cls._prefix}*")
        running_demos = sorted(filter(_is_own_and_running, candidates))
        if not running_demos and directory:
            raise ClusterError(f"No demo of yours runs in {directory}. To find another one, unset {VARIABLE}.")
        if not running_demos:
            raise ClusterError('No demo runs. Start one in another terminal with "txconsul demo".')
        if len(running_demos) > 1:
            choices = "".join(f"\n    export {VARIABLE}={path}" for path in running_demos)
            raise ClusterError(f"Several demos run. Choose one:{choices}")
        demo = cls()
        demo.supervisor = Supervisor(running_demos[0])
        try:
            demo._read_agents()
            demo.service_ports = json.loads((running_demos[0] / "services.json").read_bytes())
        except FileNotFoundError:
            raise ClusterError("The demo is not ready yet.") from None
        return demo

    def service_url(self, name: str) -> str:
        """Return the address of a service's program."""
        return f"http://{HOST}:{self.service_ports[name]}"

    def variables(self, agent: ProcessAgent) -> dict[str, str]:
        """Return the environment variables with which commands use this demo and this agent."""
        return {
            VARIABLE: str(self.supervisor.directory),
            "CONSUL_HTTP_ADDR": agent.url,
            "CONSUL_GRPC_ADDR": f"http://{HOST}:{agent.ports['grpc']}",
            "CONSUL_HTTP_TOKEN_FILE": str(self.supervisor.directory / TOKEN_FILE),
            **{f"DEMO_{name.removeprefix('dc1-').upper()}": self.service_url(name) for name in self.service_ports},
        }

    def programs(self, target: str) -> list[str]:
        """Return the programs that a word stands for: one by its name, dc1's C{leader}, or a datacenter's servers."""
        if target == "leader":
            return [self.leader().name]
        if target in self.datacenters:
            return [server.name for server in self.servers(target)]
        if target not in (names := self.supervisor.pids()):
            choices = ", ".join(["leader", *self.datacenters, *sorted(names)])
            raise ClusterError(f"The demo has no {target!r}. Choose from: {choices}")
        return [target]

    def ask_web(self) -> str:
        """Return the response of C{web}, for which it opens a new connection to C{db}."""
        return fetch(self.service_ports["dc1-web"], "GET", "/").decode()

    def _settings(self, name: str, datacenter: str, is_server: bool) -> dict[str, object]:
        settings = super()._settings(name, datacenter, is_server)
        if is_server:
            storage = {"path": self.supervisor.directory / "backups"}
            settings["snapshot_agent"] = {"snapshot": {"interval": "5m", "retain": 3}, "local_storage": storage}
        return settings

    def _start_programs(self) -> None:
        (self.supervisor.directory / "backups").mkdir()
        super()._start_programs()
        self._progress("Starting the services web and db")
        for key, value in _KEYS.items():
            self._put(self.service_agent(), f"/v1/kv/{key}", value)
        intention = {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "allow"}]}
        self._put(self.service_agent(), "/v1/config", intention)
        self.supervisor.wait("the prepared query", self._create_query)
        for datacenter in self.datacenters:
            self._start_db(datacenter)
        for datacenter in self.datacenters:  # first, or web's agent would keep an empty result for an outage
            self._wait_until_healthy("db", datacenter)
        self.service_ports = {}
        if _has_uvicorn():
            self._start_api()
        else:
            self._progress("Leaving out the service api, which needs: pip install 'uvicorn>=0.47'")
        self._start_web()

    def _wait_until_ready(self) -> None:
        super()._wait_until_ready()
        self._wait_until_healthy("web", "dc1", "dc1-web-proxy")
        self.supervisor.wait("web to reach db", self.ask_web, ["dc1-web-proxy", "dc1-db"])
        if port := self.service_ports.get("dc1-api"):
            self.supervisor.wait("web to reach api", partial(fetch, port, "GET", "/"), ["dc1-web-proxy", "dc1-api"])
        for datacenter in self.datacenters:
            self.supervisor.wait(f"a backup of {datacenter}", partial(self._backups, datacenter))
        self._write("services.json", self.service_ports)

    def _backups(self, datacenter: str) -> list[Path]:
        return [*self.supervisor.directory.glob(f"backups/consul-{datacenter}-*.snap")]

    def _wait_until_healthy(self, service: str, datacenter: str, *proxies: str) -> None:
        name = f"{datacenter}-{service}"
        healthy = partial(self.service_agent(datacenter).call, "GET", f"/v1/health/connect/{service}?passing")
        self.supervisor.wait(f"the checks of {name}", healthy, [name, *proxies])

    def _create_query(self) -> object:
        """Create the query that finds C{db}, unless an earlier attempt has done so."""
        agent = self.service_agent()
        service = {"Service": "db", "Failover": {"Datacenters": self.datacenters[1:]}}
        return agent.call("GET", "/v1/query") or agent.call("POST", "/v1/query", {"Name": "db", "Service": service})

    def _start_db(self, datacenter: str) -> None:
        """Start C{db}, which registers itself and needs no proxy."""
        name, agent = f"{datacenter}-db", self.service_agent(datacenter)
        self._create_token(name, "db", datacenter)
        self.supervisor.start(name, "txconsul.demo.db", name, str(self._free_port()), agent.url, f"{name}.token")

    def _start_api(self) -> None:
        """Start C{api}, and let C{web} send it each GET outside of C{/admin}."""
        self._progress("Starting the service api")
        for entry in (
            {"Kind": "service-defaults", "Protocol": "http"},
            {"Kind": "service-intentions", "Sources": [{"Name": "web", "Permissions": _API_PERMISSIONS}]},
        ):
            self._put(self.service_agent(), "/v1/config", {"Name": "api", **entry})
        self.start_uvicorn("api", "txconsul.demo.api:app", f"--app-dir={self.supervisor.directory}")
        self.service_ports["dc1-api"] = self._free_port()

    def _start_web(self) -> None:
        """Start and register C{web} and its proxy. It tries the service C{db}, and then the prepared query."""
        name, agent = "dc1-web", self.service_agent()
        port, proxy_port = self._free_port(), self._free_port()
        upstreams = {(kind, "db"): self._free_port() for kind in ("service", "prepared_query")}
        self.service_ports[name] = port
        self.supervisor.start(name, "txconsul.demo.web", name, *map(str, (port, *upstreams.values())))
        if "dc1-api" in self.service_ports:
            upstreams["service", "api"] = self.service_ports["dc1-api"]
        sidecar = {
            "Port": proxy_port,
            "Proxy": {
                "Config": {"bind_address": HOST},
                "Upstreams": [
                    {"DestinationType": kind, "DestinationName": service, "LocalBindPort": number}
                    for (kind, service), number in upstreams.items()
                ],
            },
            "Checks": [
                {"Name": "The proxy listens", "TCP": f"{HOST}:{proxy_port}", "Interval": "1s"},
                {"Name": "web is healthy", "AliasService": "web"},
            ],
        }
        check = {"Name": "web responds", "HTTP": f"{self.service_url(name)}/health", "Interval": "1s"}
        definition = {"Name": "web", "Port": port, "Check": check, "Connect": {"SidecarService": sidecar}}
        self._put(agent, "/v1/agent/service/register", definition, self._create_token(name, "web", "dc1"))
        flags = f"-http-addr={agent.url}", f"-token-file={name}.token", "-sidecar-for=web"
        self.supervisor.start(f"{name}-proxy", "txconsul", "connect", "proxy", *flags)


def _has_uvicorn() -> bool:
    """Return whether a release of uvicorn is installed that can serve in the mesh."""
    with suppress(metadata.PackageNotFoundError):
        return [*map(int, re.findall(r"\d+", metadata.version("uvicorn")))] >= [0, 47]
    return False


def _is_own_and_running(directory: Path) -> bool:
    """Return whether a demo of this user runs there. Anyone can create a directory or a link with such a name."""
    with suppress(OSError, ClusterError):
        return directory.lstat().st_uid == user_id() and bool(Supervisor(directory).pids())
    return False
