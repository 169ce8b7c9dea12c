"""Applications under C{txconsul connect uvicorn}, and a caller that sends any bytes with a service's certificate."""

import http.client
import ssl
from collections.abc import Iterable
from contextlib import suppress

from tests.mesh.harness.agent import new_directory
from tests.mesh.harness.client import Address, new_address
from tests.mesh.harness.cluster import Cluster
from tests.mesh.harness.messages import Response, header_map
from tests.real.process import COMMAND, Process, until

ECHO = "tests.mesh.web_apps:echo"


def start_uvicorn(
    cluster: Cluster, service: str, *arguments: str, flags: Iterable[str] = ()
) -> tuple[Address, Process]:
    """
    Start an instance at a new address. L{wait_for_instance} waits for it.

    @param arguments: uvicorn's.
    """
    address = new_address()
    command = (*COMMAND, "connect", "uvicorn", f"-service={service}", *flags, "--")
    options = (f"--host={address.host}", f"--port={address.port}", "--no-access-log", "--timeout-keep-alive=600")
    variables = cluster.agent.environment(cluster.token(service))
    return address, cluster.start_program(f"uvicorn at {address}", *command, *arguments, *options, env=variables)


def wait_for_instance(cluster: Cluster, service: str, address: Address) -> dict:
    """Wait until the instance at an address is healthy, and return its registration."""

    def look() -> dict | None:
        assert cluster.processes[f"uvicorn at {address}"].popen.poll() is None, "uvicorn has ended"
        rows = cluster.agent.call("GET", f"/v1/health/connect/{service}?passing")
        return next((row["Service"] for row in rows if address.fields().items() <= row["Service"].items()), None)

    return until(look, lambda: f"{service} is not healthy at {address}")


class RawCaller:
    """Keeps one connection to each address, and opens another if the server has closed it."""

    def __init__(self, cluster: Cluster, service: str) -> None:
        leaf = cluster.agent.call("GET", f"/v1/agent/connect/ca/leaf/{service}")
        (file := new_directory() / "leaf.pem").write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.context.check_hostname, self.context.verify_mode = False, ssl.CERT_NONE
        self.context.load_cert_chain(file)
        self._connections: dict[Address, ssl.SSLSocket] = {}

    def request(self, address: Address, line: str, *headers: str, body: str = "") -> Response:
        """Send a request with a C{Host}. @param line: its method and target."""
        head = "".join(f"{one}\r\n" for one in (f"{line} HTTP/1.1", "Host: web.example", *headers))
        data = f"{head}\r\n{body}".encode()
        if address in self._connections:
            with suppress(OSError):
                return self._send(address, self._connections.pop(address), data)
        return self._send(address, address.connect(self.context), data)

    def _send(self, address: Address, connection: ssl.SSLSocket, data: bytes) -> Response:
        try:
            connection.sendall(data)
            with http.client.HTTPResponse(connection) as response:
                response.begin()
                result = Response(response.status, header_map(response.getheaders()), response.read())
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise ConnectionError(f"no valid response: {error!r}") from error
        self._connections[address] = connection
        return result

    def close(self) -> None:
        """Close the connections, so that the next requests meet Envoy's newest listener."""
        while self._connections:
            self._connections.popitem()[1].close()
