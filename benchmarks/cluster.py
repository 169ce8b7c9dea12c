"""
One request, repeated at one of three servers with their data on disk, without TLS and ACLs.

    python -m benchmarks.cluster [--program consul] [--seconds 6] [--only leader-put,...] [--profile leader-put]

Prints the CPU time of all three servers per request, the rate and the latency. The exit status is 1 if a request
failed. Needs wrk.
"""

import argparse
import json
import os
import sys
import tempfile

from benchmarks.agents import Agent, address
from benchmarks.load import PUT_SCRIPT, run_wrk
from benchmarks.report import print_header, print_profile, print_row
from benchmarks.secured import wait_for

#: The server that gets the requests (0 is the leader), the connections, and the path. Without a path, keys are written.
WORKLOADS = {
    "leader-put": (0, 64, ""),
    "leader-put-256": (0, 256, ""),
    "follower-put": (1, 64, ""),
    "leader-get": (0, 64, "/v1/kv/bench/1"),
    "follower-get": (1, 64, "/v1/kv/bench/1"),
    "follower-get-stale": (1, 64, "/v1/kv/bench/1?stale"),
}


class Cluster:
    """
    Servers of one datacenter. The constructor returns when all are voters.

    @ivar servers: the leader first.
    """

    def __init__(self, servers: int = 3, profile: str = "", program: str = "") -> None:
        """See L{Agent}. Each server adds its number to the path C{profile}."""
        hosts = [address(number) for number in range(1, servers + 1)]
        flags = ["-server", f"-bootstrap-expect={servers}", "-retry-interval=1s"]
        flags += [f"-retry-join={host}" for host in hosts]
        self.servers = [
            Agent(host, *flags, profile=profile and f"{profile}{number}", program=program)
            for number, host in enumerate(hosts)
        ]
        try:
            self.servers[0].wait_until_writable()
            wait_for(lambda: self._count_voters() == servers, "all servers to be voters")
            leader = json.loads(self.servers[0].get("/v1/status/leader")).partition(":")[0]
        except OSError:
            self.stop()
            raise
        self.servers.sort(key=lambda server: server.host != leader)

    def _count_voters(self) -> int:
        configuration = json.loads(self.servers[0].get("/v1/operator/raft/configuration"))
        return sum(server["Voter"] for server in configuration["Servers"])

    def stop(self) -> None:
        """Stop all servers, the leader last."""
        for server in reversed(self.servers):
            server.stop()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", default="", help="measure this program, such as Consul")
    parser.add_argument("--seconds", type=int, default=6)
    parser.add_argument("--only", default=",".join(WORKLOADS))
    parser.add_argument("--profile", choices=list(WORKLOADS), help="run only this workload, and profile the servers")
    options = parser.parse_args()
    profile = os.path.join(tempfile.mkdtemp(), "profile") if options.profile else ""
    cluster, failed = Cluster(profile=profile, program=options.program), 0
    try:
        print_header("request", "CPU µs", "leader + followers", "requests/s", "p99 ms", "failed")
        for name in (options.profile or options.only).split(","):
            target, connections, path = WORKLOADS[name]
            url = cluster.servers[target].url + path
            load = run_wrk(cluster.servers, url, connections, options.seconds, "" if path else PUT_SCRIPT)
            failed += load.failed
            cells = f"{load.cpu_us:,.1f}", load.format_shares(), f"{load.rate:,.0f}", load.format_p99()
            print_row(name, *cells, load.failed)
    finally:
        cluster.stop()
    for role, server in zip(("leader", "follower"), cluster.servers if profile else (), strict=False):
        print(f"\nThe {role}:")
        print_profile(server.profile)
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
