"""The real Consul's program, and an agent of it beside a server of ours."""

import http.client
import json
import os
from collections.abc import Callable
from typing import Any
from unittest import SkipTest

from tests.real.process import DEADLINE_SECONDS, Answer, ProcessTestCase, until


def consul() -> str:
    """The path of the program. @raise SkipTest: it is not set."""
    program = os.environ.get("TXCONSUL_TEST_CONSUL")
    if not program:
        raise SkipTest("TXCONSUL_TEST_CONSUL is not set")
    return program


OLD, NEW = "wH1Bn9hlJ0emgWB1JttVRA==", "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="


class BesideConsul(ProcessTestCase):
    """A server of ours, and an agent of theirs."""

    #: What their agent is, and what else ours is.
    theirs: dict[str, Any] = {}
    ours: dict[str, Any] = {}

    def setUp(self) -> None:
        """Start both, and wait until theirs answers."""
        consul()
        super().setUp()
        self.start_ours()
        self.their_host = self.own_address()[0]
        self.start_theirs()

    def start_ours(self, **changes: Any) -> None:
        """Start our server, with these changes of its configuration."""
        keys = {"node_name": "ours", "encrypt": OLD, "disable_remote_exec": False, **self.ours, **changes}
        self.our_process = self.started(**keys)

    def start_theirs(self, **changes: Any) -> None:
        """Start their agent, with these changes of its configuration, and wait until it responds."""
        theirs = {
            "node_name": "theirs",
            "bind_addr": self.their_host,
            "client_addr": self.their_host,
            "data_dir": str(self.directory / "theirs"),
            "encrypt": OLD,
            "ports": {"dns": -1, "grpc": -1, "grpc_tls": -1},
            "disable_remote_exec": False,
            **self.theirs,
            "retry_join_wan" if self.theirs.get("server") else "retry_join": [self.bind_host],
            **changes,
        }
        path = self.directory / "theirs.json"
        path.write_text(json.dumps(theirs))
        self.their_process = self.run_program(consul(), "agent", "-config-file", str(path))
        self.until(lambda: self.ask_them("GET", "/v1/kv/none").status == 404)

    def ask_them(self, method: str, path: str, body: bytes | str | None = None) -> Answer:
        """Send one request to their agent. The status is 0 while it does not listen."""
        connection = http.client.HTTPConnection(self.their_host, 8500, timeout=DEADLINE_SECONDS)
        try:
            connection.request(method, path, body)
            response = connection.getresponse()
            return Answer(response.status, {}, response.read())
        except OSError:
            return Answer(0, {}, b"")
        finally:
            connection.close()

    def until(self, done: Callable[[], Any]) -> None:
        """Ask again and again until something is so."""
        until(done, lambda: "it did not happen")
