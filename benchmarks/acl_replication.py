"""
What the replication of one new token costs, with few and with many other tokens.

    python -m benchmarks.acl_replication [--primary PROGRAM] [--secondary PROGRAM] [--tokens 100 10000]

Each datacenter has one server, with TLS. Tokens are created one at a time, each when the last one has arrived. The CPU
time includes the servers' idle work and the requests that look for the token. At the end each server is killed, and a
deletion must arrive all the same.
"""

from __future__ import annotations

import argparse
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from benchmarks.report import print_header, print_row
from benchmarks.routes_cluster import CONNECTIONS, agent_settings
from benchmarks.secured import Connection, Datacenter, empty_datacenter, wait_for

#: The tokens whose replication is measured.
WRITES = 20


def fill(datacenter: Datacenter, count: int) -> None:
    """Create about so many tokens in the primary datacenter."""

    def create(_: int) -> None:
        with closing(datacenter.connect(datacenter.servers[0])) as api:
            for _ in range(count // CONNECTIONS):
                api.put("acl/token", {"Policies": [{"Name": "global-management"}]})

    with ThreadPoolExecutor(CONNECTIONS) as threads:
        list(threads.map(create, range(CONNECTIONS)))


def accessors(api: Connection) -> set[str]:
    """Return the accessor IDs of the global tokens."""
    return {token["AccessorID"] for token in api.get("acl/tokens") if not token["Local"]}


def replicate_one(primary: Connection, secondary: Connection) -> str:
    """Create a token, wait until it has arrived, and return its accessor ID."""
    token = primary.put("acl/token", {})
    wait_for(lambda: secondary.get("acl/replication")["ReplicatedTokenIndex"] >= token["CreateIndex"], "a token", 120)
    return token["AccessorID"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("--primary", "--secondary"):
        parser.add_argument(name, metavar="PROGRAM", default="", help="Consul or another release")
    parser.add_argument("--tokens", type=int, nargs="+", default=[100, 10_000])
    options = parser.parse_args()
    with empty_datacenter(options.primary) as datacenter:
        common, of_servers = agent_settings(datacenter.management)
        settings = {"server": True, "retry_join": [], **common, **of_servers}
        first = datacenter.add_agent(1, **settings)
        datacenter.program = options.secondary
        datacenter.add_agent(1, datacenter="dc2", retry_join_wan=[first.host], **settings)
        primary, secondary = map(datacenter.connect, datacenter.servers)
        wait_for(lambda: secondary.get("acl/replication")["ReplicatedTokenIndex"], "the first round", 120)
        print_header("tokens", "CPU ms: primary", "secondary")
        for count in options.tokens:
            fill(datacenter, count - len(accessors(primary)))
            replicate_one(primary, secondary)
            time.sleep(3)
            before = [server.cpu_seconds() for server in datacenter.servers]
            created = [replicate_one(primary, secondary) for _ in range(WRITES)]
            used = [server.cpu_seconds() - start for server, start in zip(datacenter.servers, before, strict=True)]
            print_row(f"{count:,}", *(f"{seconds * 1000 / WRITES:.1f}" for seconds in used))
        for server in datacenter.servers:
            primary.delete(f"acl/token/{created.pop()}")
            server.kill()
            server.start()
            wait_for(lambda: accessors(secondary) == accessors(primary), f"equal tokens after {server.name}", 120)


if __name__ == "__main__":
    main()
