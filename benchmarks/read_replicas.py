"""
What a read costs the leader: forwarded by a follower, and served by a read replica with a read index.

    python -m benchmarks.read_replicas [--clients 64] [--seconds 4] [--keys 2000]

Three voters and one read replica, with TLS and ACLs. It needs wrk. The leader's CPU time includes its idle work.
"""

import argparse
import base64
import shutil
import sys

from benchmarks.agents import raise_file_limit
from benchmarks.load import Load, run_wrk
from benchmarks.report import ABOVE_LIMIT, print_header, print_row
from benchmarks.secured import HTTPS_PORT, Datacenter, SecuredAgent, empty_datacenter, wait_for

VOTERS = 3
#: The goal: the leader's CPU time for a default read at a replica, as a share of that for a forwarded one.
SHARE_MAX = 0.1
#: The most operations of a transaction.
_OPERATIONS = 64
_SCRIPT = """wrk.headers["X-Consul-Token"] = "{token}"
request = function() return wrk.format("GET", "/v1/kv/app/" .. math.random(0, {last}) .. "{query}") end
"""


def start(datacenter: Datacenter, keys: int) -> tuple[SecuredAgent, SecuredAgent, SecuredAgent]:
    """Start the servers and write the keys. @return: the leader, a follower and the replica."""
    settings = {"limits": {"http_max_conns_per_client": 10_000}}
    voters = [datacenter.add_agent(VOTERS, server=True, **settings) for _ in range(VOTERS)]
    replica = datacenter.add_agent(VOTERS, server=True, read_replica=True, bootstrap_expect=0, **settings)
    api = datacenter.connect(replica)
    wait_for(lambda: api.get("acl/token/self"), "the read replica")
    value = base64.b64encode(b"x" * 64).decode()
    operations = [{"KV": {"Verb": "set", "Key": f"app/{number}", "Value": value}} for number in range(keys)]
    for first in range(0, keys, _OPERATIONS):
        api.put("txn", operations[first : first + _OPERATIONS])
    host = api.get("status/leader").rpartition(":")[0]
    voters.sort(key=lambda server: server.host != host)
    return voters[0], voters[1], replica


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=64)
    parser.add_argument("--seconds", type=int, default=4, help="of each load")
    parser.add_argument("--keys", type=int, default=2000)
    options = parser.parse_args()
    if not shutil.which("wrk"):
        parser.error("no such program: wrk")
    raise_file_limit()
    shares = {}
    with empty_datacenter() as datacenter:
        leader, follower, replica = start(datacenter, options.keys)
        token = datacenter.create_token('key_prefix "app/" { policy = "read" }')

        def measure(server: SecuredAgent, query: str) -> Load:
            script = _SCRIPT.format(token=token, last=options.keys - 1, query=query)
            url = f"https://{server.host}:{HTTPS_PORT}/"
            return run_wrk([leader, server], url, options.clients, options.seconds, script)

        titles = ("CPU of the leader, µs", "to forwarded", "CPU of the other server, µs", "reads/s", "p99, ms")
        print_header(f"read, {options.clients} clients", *titles, "failed")
        for mode, query in (("default", ""), ("consistent", "?consistent")):
            forwarded, served = measure(follower, query), measure(replica, query)
            for name, load in (("forwarded by a follower", forwarded), ("at a read replica", served)):
                at_leader, at_server = (seconds / load.requests * 1e6 for seconds in load.cpu_seconds)
                shares[mode] = at_leader / (forwarded.cpu_seconds[0] / forwarded.requests * 1e6)
                cells = f"{at_leader:.1f}", f"{shares[mode]:.2f}", f"{at_server:.0f}", f"{load.rate:,}"
                print_row(f"{mode}, {name}", *cells, load.format_p99(), load.failed)
    return ABOVE_LIMIT if shares["default"] > SHARE_MAX else 0


if __name__ == "__main__":
    sys.exit(main())
