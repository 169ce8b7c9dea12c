"""The programs beside the agents of L{benchmarks.endurance}: an S3 store, Vault, and Python services in the mesh."""

import subprocess
import sys
import uuid
from contextlib import ExitStack
from functools import partial
from typing import Any
from urllib.request import urlopen

import requests

from benchmarks.agents import ROOT, address, memory_mb, program_command, program_environment
from benchmarks.secured import HTTPS_PORT, Datacenter, SecuredAgent, wait_for
from txconsul.client import Client
from txconsul.client.web.requests import ConsulAdapter

#: The service at the first client agent is a Twisted server. That at the second runs under C{connect uvicorn}.
PYTHON_SERVICES = ("pages", "orders")
_SERVICE_PORT = 8443
_APPLICATION = """
async def app(scope, receive, send):
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body"})
"""


class Programs:
    """Starts the programs. They log into the datacenter's directory, and are killed by C{cleanup}."""

    def __init__(self, datacenter: Datacenter, cleanup: ExitStack) -> None:
        self._datacenter = datacenter
        self._cleanup = cleanup
        self._service_pids: list[int] = []
        self._caller = cleanup.enter_context(requests.Session())

    def _start(self, name: str, *command: str, **variables: str) -> int:
        directory = self._datacenter.directory
        environment = program_environment(self._datacenter.program) | {"HOME": str(directory), **variables}
        with (directory / f"{name}.log").open("w") as log:
            process = subprocess.Popen(command, cwd=directory, env=environment, stdout=log, stderr=log)
        self._cleanup.callback(process.wait)
        self._cleanup.callback(process.kill)
        return process.pid

    def start_s3(self) -> dict[str, Any]:
        """Start MinIO with a bucket, and return the setting C{aws_storage} for it."""
        where, key = f"{address(101)}:9000", uuid.uuid4().hex
        (self._datacenter.directory / "s3/backups").mkdir(parents=True)
        variables = {"MINIO_ROOT_USER": key, "MINIO_ROOT_PASSWORD": key, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        self._start("minio", "minio", "server", "--address", where, "s3", **variables)
        wait_for(lambda: urlopen(f"http://{where}/minio/health/ready").status, "MinIO")
        bucket = {"s3_bucket": "backups", "s3_region": "us-east-1", "s3_endpoint": f"http://{where}"}
        return {**bucket, "s3_force_path_style": True, "access_key_id": key, "secret_access_key": key}

    def count_backups(self) -> int:
        """Count the verified archives that the bucket has now."""
        return len([*self._datacenter.directory.glob("s3/backups/*/*.snap")])

    def start_vault(self) -> dict[str, str]:
        """Start Vault, and return the configuration of a CA in it."""
        where, token = f"{address(102)}:8200", uuid.uuid4().hex
        self._start("vault", "vault", "server", "-dev", f"-dev-root-token-id={token}", f"-dev-listen-address={where}")
        wait_for(lambda: urlopen(f"http://{where}/v1/sys/health").status, "Vault")
        return {"Address": f"http://{where}", "Token": token, "RootPKIPath": "root", "IntermediatePKIPath": "dc1"}

    def start_services(self) -> None:
        """Start the L{PYTHON_SERVICES}, and wait until this program can call them as the service C{shop}."""
        datacenter, (first, second) = self._datacenter, self._datacenter.clients
        (datacenter.directory / "orders.py").write_text(_APPLICATION)
        listen = f"--listen=mesh:pages:tcp:{_SERVICE_PORT}:interface={first.host}"
        twist = (sys.executable, "-m", "twisted", "--log-level=warn", "web", listen, f"--path={ROOT / 'contrib'}")
        options = (f"--host={second.host}", f"--port={_SERVICE_PORT}", "--lifespan=off", "--no-access-log")
        uvicorn = (*program_command(second.program), "connect", "uvicorn", "-service=orders", "--", "orders:app")
        for name, agent, command in zip(PYTHON_SERVICES, (first, second), (twist, uvicorn + options), strict=True):
            intentions = {"Kind": "service-intentions", "Name": name, "Sources": [{"Name": "shop", "Action": "allow"}]}
            datacenter.connect(agent).put("config", intentions)
            url, token = self._access(agent, name)
            pid = self._start(
                name, *command, CONSUL_HTTP_ADDR=url, CONSUL_HTTP_TOKEN=token, CONSUL_CACERT=datacenter.ca_file
            )
            self._service_pids.append(pid)
        url, token = self._access(first, "shop")
        make_client = partial(Client, url, token=token, ca_file=datacenter.ca_file)
        self._caller.mount("http://", ConsulAdapter(source="shop", make_client=make_client))
        for agent in datacenter.clients:
            wait_for(lambda agent=agent: self.call_service(agent).ok, f"the Python service at {agent.name}")

    def _access(self, agent: SecuredAgent, service: str) -> tuple[str, str]:
        """Return the URL of an agent, and a new token for a service."""
        token = self._datacenter.create_token(ServiceIdentities=[{"ServiceName": service}])
        return f"https://{agent.host}:{HTTPS_PORT}", token

    def call_service(self, agent: SecuredAgent) -> requests.Response:
        """Call the Python service at a client agent, over a new connection."""
        name = PYTHON_SERVICES[self._datacenter.clients.index(agent)]
        return self._caller.get(f"http://{name}.service.consul/", headers={"Connection": "close"}, timeout=20)

    def services_mb(self) -> float:
        """Return the resident memory of the Python services together."""
        return sum(map(memory_mb, self._service_pids))
