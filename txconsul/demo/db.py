"""
The demo's service C{db}: a Twisted program that joins the mesh by an endpoint string, and responds with its name.

Its arguments are that name, its port, the URL of its agent, and the file with its token.
"""

from __future__ import annotations

import json
import os
import sys
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.endpoints import serverFromString
from twisted.internet.task import deferLater, react
from twisted.web.resource import Resource
from twisted.web.server import Site
from twisted.web.static import Data

from txconsul.agent.logs.formatting import start_logging
from txconsul.client import Client, ClientError
from txconsul.testing.process_cluster import HOST


async def _serve(reactor: Any, name: str, port: str, agent: str, token_file: str) -> None:
    os.environ.update(CONSUL_HTTP_ADDR=agent, CONSUL_HTTP_TOKEN_FILE=token_file)
    root = Resource()
    root.putChild(b"", Data(f"{name}\n".encode(), "text/plain"))
    site = Site(root)
    site.noisy = False
    listening = await serverFromString(reactor, f"mesh:db:tcp:{port}:interface={HOST}").listen(site)
    await _add_check(reactor, listening.registration.id, port)
    await Deferred()


async def _add_check(reactor: Any, instance: str, port: str) -> None:
    """Add a check that notices a kill within a second. The endpoint's own check has a TTL, and takes longer."""
    check = {"Name": "db listens", "ID": "db-port", "ServiceID": instance, "TCP": f"{HOST}:{port}", "Interval": "1s"}
    async with Client() as client:
        while True:
            try:
                await client.request("PUT", "/v1/agent/check/register", body=json.dumps(check).encode())
                return
            except ClientError:  # the endpoint registers the instance when it has its certificate
                await deferLater(reactor, 0.5)


if __name__ == "__main__":
    start_logging("info", json=False)
    react(_serve, sys.argv[1:])
