"""The compared servers and the proxies of their callers."""

import sys
from typing import NamedTuple

from tests.mesh.harness import Address, Cluster, new_address
from tests.mesh.harness.uvicorn import RawCaller, start_uvicorn, wait_for_instance
from tests.real.process import Process, until

_ASGI, _WSGI = "tests.mesh.comparison.apps:asgi", "tests.mesh.comparison.apps:wsgi"
#: This is less than the 30 seconds for which an event loop waits for a caller's close_notify.
_GRACE = "--timeout-graceful-shutdown=28"
#: The protocol and uvicorn's arguments of each pair of servers.
PAIRS = {
    "asgi": ("http", _ASGI, "--loop=uvloop"),
    "wsgi": ("http", _WSGI, "--interface=wsgi", "--http=httptools"),
    "tcp": ("tcp", _ASGI, "--loop=asyncio", "--http=h11", "--ws=wsproto"),
    "http2": ("http2", _ASGI, "--http=zttp", "--http2"),
    # Each of these is ended by one test.
    "stopped-asyncio": ("http", _ASGI, "--loop=asyncio", _GRACE),
    "stopped-uvloop": ("http", _ASGI, "--loop=uvloop", _GRACE),
    "killed": ("http", _ASGI),
}


class ComparedServer(NamedTuple):
    """
    The only instance of a service.

    @ivar process: uvicorn.
    @ivar address: where it or its Envoy takes connections of the mesh.
    @ivar upstream: where the sidecar of C{shop} listens for it.
    @ivar ingress: where the ingress gateway listens for it, with TLS.
    """

    service: str
    process: Process
    address: Address
    upstream: Address
    ingress: Address


class ComparedServers:
    """
    A cluster in which the service C{shop} and an ingress gateway may call all others.

    @ivar token: that of C{shop}.
    @ivar context: for TLS with the certificate of C{shop}. It verifies nothing.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._pairs: dict[str, tuple[ComparedServer, ComparedServer]] = {}
        protocols = {f"{name}-{side}": PAIRS[name][0] for name in PAIRS for side in ("native", "envoy")}
        # On a busy machine, Envoy's own time limits end nothing.
        patient = {"local_request_timeout_ms": 0, "local_connect_timeout_ms": 600_000}
        cluster.write(Kind="proxy-defaults", Name="global", Config=patient)
        for service, protocol in protocols.items():
            cluster.write(Kind="service-defaults", Name=service, Protocol=protocol)
            cluster.write(Kind="service-resolver", Name=service, ConnectTimeout="10m", RequestTimeout="10m")
        for source in ("shop", "in"):
            cluster.allow(source, "*")
        self._shop = cluster.service("shop", upstreams=protocols)
        self._gateway = cluster.gateway("ingress-gateway", "in", envoy=False)
        self._ingress = {service: new_address(self._gateway.address.host) for service in protocols}
        listeners = [_listener(service, protocols[service], address) for service, address in self._ingress.items()]
        cluster.write(Kind="ingress-gateway", Name="in", TLS={"Enabled": True}, Listeners=listeners)
        self._gateway.start_envoy()
        self.token, self.context = self._shop.token, RawCaller(cluster, "shop").context

    def pair(self, name: str) -> tuple[ComparedServer, ComparedServer]:
        """Return the native server and the one behind Envoy. They start at their first use."""
        if name not in self._pairs:
            arguments = [*PAIRS[name][1:], "--ws-ping-interval=600"]
            native = self._server(f"{name}-native", *start_uvicorn(self.cluster, f"{name}-native", *arguments))
            behind_envoy = self._start_behind_envoy(f"{name}-envoy", arguments)
            wait_for_instance(self.cluster, native.service, native.address)
            self._wait_for_proxies(native)
            self._wait_for_proxies(behind_envoy)
            self._pairs[name] = native, behind_envoy
        return self._pairs[name]

    def _server(self, service: str, address: Address, process: Process) -> ComparedServer:
        return ComparedServer(service, process, address, self._shop.upstreams[service], self._ingress[service])

    def _start_behind_envoy(self, service: str, arguments: list[str]) -> ComparedServer:
        local, public = new_address(), new_address()
        options = (f"--host={local.host}", f"--port={local.port}", "--no-access-log", "--timeout-keep-alive=600")
        process = self.cluster.start_program(service, sys.executable, "-m", "uvicorn", *arguments, *options)
        check = {"TTL": "24h", "Status": "passing"}
        sidecar = {**public.fields(), "Proxy": {"LocalServiceAddress": local.host}, "Check": check}
        self.cluster.register({"Name": service, **local.fields(), "Connect": {"SidecarService": sidecar}})
        self.cluster.start_envoy(f"-sidecar-for={service}", token=self.cluster.token(service))
        process.wait_for("Uvicorn running")
        return self._server(service, public, process)

    def _wait_for_proxies(self, server: ComparedServer) -> None:
        until(
            lambda: server.upstream.get().status == server.ingress.get(tls=self.context).status == 200,
            lambda: f"the proxies do not reach {server.service}",
        )


def _listener(service: str, protocol: str, address: Address) -> dict[str, object]:
    hosts = [] if protocol == "tcp" else [str(address)]
    return {"Port": address.port, "Protocol": protocol, "Services": [{"Name": service, "Hosts": hosts}]}
