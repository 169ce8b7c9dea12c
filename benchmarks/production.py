"""
A secured datacenter under churn, in which agents are killed: does it lose a write, fail falsely, or log a traceback?

    python -m benchmarks.production [--minutes 30] [--instances 20000] [--flood [RATE]] [--logs DIRECTORY]

Three servers and two client agents run with TLS and ACLs. Envoys are the sidecars of `web` at the first client agent
and of `db` at the second. Clients write keys, change checks, register services, create tokens, renew sessions, and read
by HTTP and DNS. Every minute the leader, a follower or a client agent is killed with SIGKILL, and is started again 20
seconds later. With --flood, the servers get `request_limits`, and another client exceeds them: without a token, with
invented ones and with a valid one, also with long paths and large bodies.
The exit status is 1 if something went wrong.
"""

import argparse
import itertools
import random
import re
import subprocess
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import ExitStack, nullcontext
from datetime import datetime
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from benchmarks.agents import program_command, program_environment
from benchmarks.production_clients import DB_PORT, UPSTREAM_PORT, Clients, Outages, fill_catalog, mesh_status
from benchmarks.production_flood import DEFAULT_RATE, Flood
from benchmarks.secured import (
    GRPC_TLS_PORT,
    HTTPS_PORT,
    Datacenter,
    SecuredAgent,
    secured_datacenter,
    wait_for,
)

KILL_EVERY_SECONDS = 60.0
DOWN_SECONDS = 20.0
ROLES = ("leader", "client agent", "follower")
ENVOY_ADMIN_PORT = 19000
_MEMBER_FAILED = re.compile(r"^(\S+) .*Member changed node=(\S+) status=critical", re.M)
_ELECTED = re.compile(r"^(\S+) .*Won the election", re.M)
_LONG_TURN = re.compile(r"A turn of the reactor took long")


class _Application(BaseHTTPRequestHandler):
    """The program of the service C{db}."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


def start_mesh(datacenter: Datacenter, cleanup: ExitStack) -> None:
    """Run C{db} and the sidecars. An intention lets C{web} request C{/allowed} only."""
    web, db = datacenter.clients
    application = ThreadingHTTPServer((db.host, DB_PORT), _Application)
    threading.Thread(target=application.serve_forever, daemon=True).start()
    cleanup.callback(application.shutdown)
    api = datacenter.connect(web)
    api.put("config", {"Kind": "service-defaults", "Name": "db", "Protocol": "http"})
    source = {"Name": "web", "Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/allowed"}}]}
    api.put("config", {"Kind": "service-intentions", "Name": "db", "Sources": [source]})
    upstream = {"DestinationName": "db", "LocalBindAddress": web.host, "LocalBindPort": UPSTREAM_PORT}
    for agent, name, upstreams in ((db, "db", []), (web, "web", [upstream])):
        token = datacenter.create_token(ServiceIdentities=[{"ServiceName": name}])
        sidecar = {"Proxy": {"LocalServiceAddress": agent.host, "Upstreams": upstreams}}
        service = {"Name": name, "Address": agent.host, "Port": DB_PORT, "Connect": {"SidecarService": sidecar}}
        datacenter.connect(agent, token).put("agent/service/register", service)
        environment = program_environment(agent.program) | {
            "CONSUL_HTTP_ADDR": f"https://{agent.host}:{HTTPS_PORT}",
            "CONSUL_GRPC_ADDR": f"https://{agent.host}:{GRPC_TLS_PORT}",
            "CONSUL_HTTP_TOKEN": token,
            "CONSUL_CACERT": datacenter.ca_file,
            "CONSUL_GRPC_CACERT": datacenter.ca_file,
        }
        flags = [f"-sidecar-for={name}", f"-admin-bind={agent.host}:{ENVOY_ADMIN_PORT}"]
        command = [*program_command(agent.program), "connect", "envoy", *flags, "--", "--disable-hot-restart"]
        log = cleanup.enter_context((datacenter.directory / f"envoy-{name}.log").open("w"))
        envoy = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        cleanup.callback(envoy.wait)
        cleanup.callback(envoy.kill)
    wait_for(lambda: mesh_status(web.host, "/allowed") == 200, "a request through the mesh")


def find_leader(datacenter: Datacenter) -> SecuredAgent:
    """The server that leads now."""
    api = datacenter.connect(datacenter.servers[0])
    host = wait_for(lambda: api.get("status/leader"), "a leader").partition(":")[0]
    return next(server for server in datacenter.servers if server.host == host)


def kill_and_restart(datacenter: Datacenter, agent: SecuredAgent) -> None:
    """Kill an agent, start it again after a while, and wait until it knows the leader."""
    agent.kill()
    time.sleep(DOWN_SECONDS)
    agent.start()
    wait_for(partial(datacenter.connect(agent).get, "status/leader"), f"{agent.name} to start")


def kill_agents(datacenter: Datacenter, outages: Outages, minutes: float) -> Counter[str]:
    """Kill and restart one agent after the other, and return how often each role was killed."""
    kills: Counter[str] = Counter()
    start = time.monotonic()
    roles = itertools.cycle(ROLES)
    clients = itertools.cycle(datacenter.clients)
    for number in range(int(minutes * 60 / KILL_EVERY_SECONDS)):
        time.sleep(max(0.0, start + (number + 0.2) * KILL_EVERY_SECONDS - time.monotonic()))
        role, agent = next(roles), find_leader(datacenter)
        if role == "follower":
            agent = random.choice([server for server in datacenter.servers if server is not agent])
        elif role == "client agent":
            agent = next(clients)
        with outages.record(agent, role):
            kill_and_restart(datacenter, agent)
        kills[role] += 1
        memory = ", ".join(f"{member.resident_mb():.0f}" for member in datacenter.agents)
        print(f"minute {number + 1}: killed {agent.name} ({role}); MB: {memory}", file=sys.stderr, flush=True)
    time.sleep(max(0.0, start + minutes * 60 - time.monotonic()))
    return kills


def count_lost_sessions(datacenter: Datacenter, sessions: Iterable[str]) -> int:
    """How many of these sessions have ended."""
    api = datacenter.connect(datacenter.servers[0])
    return sum(not api.get(f"session/info/{session}") for session in sessions)


def count_wrong_instances(datacenter: Datacenter, instances: int) -> int:
    """The number of missing or extra instances in the catalog, compared with the initial ones and the agents' own."""
    api = datacenter.connect(datacenter.servers[0])
    wrong = abs(instances - sum(check["Name"] == "external" for check in api.get("health/state/any")))
    for agent in datacenter.clients:
        in_catalog = api.get(f"catalog/node/{agent.name}")["Services"]
        wrong += len(in_catalog.keys() ^ datacenter.connect(agent).get("agent/services").keys())
    return wrong


def _timestamp(logged: str) -> float:
    return datetime.fromisoformat(logged).timestamp()


def _try_count(count: Callable[..., int], *arguments: object) -> int | None:
    """Return a count, or None if it fails, so that the other counts of a long run are still printed."""
    try:
        return count(*arguments)
    except Exception:
        traceback.print_exc()
        return None


def count_results(
    datacenter: Datacenter, clients: Clients, outages: Outages, instances: int, start: float
) -> tuple[dict[str, int], dict[str, int | None]]:
    """Return the counts of what has happened, and those of the faults. None stands for an unknown count."""
    logs = "".join(agent.log.read_text(errors="replace") for agent in datacenter.agents)
    elections = [at for at in map(_timestamp, _ELECTED.findall(logs)) if at > start]
    faults = {
        "sessions lost": _try_count(count_lost_sessions, datacenter, clients.sessions.values()),
        "acknowledged writes lost": _try_count(clients.count_lost_writes),
        "instances wrong in the catalog": _try_count(count_wrong_instances, datacenter, instances),
        "running agents declared failed": sum(
            not outages.covers(_timestamp(at), name) for at, name in _MEMBER_FAILED.findall(logs)
        ),
        "elections while the leader ran": sum(not outages.covers(at, "leader") for at in elections),
        "requests failed without an outage": len(clients.failures),
        "denied requests that passed the mesh": clients.wrongly_allowed,
        "exceptions in this program": len(clients.exceptions),
        "tracebacks": logs.count("Traceback (most recent call last)"),
    }
    figures = {
        "acknowledged writes of keys": clients.succeeded["key"],
        **{f"successful: {name}": count for name, count in sorted(clients.succeeded.items())},
        "requests failed during outages": clients.failed_in_outages,
        "turns of more than 250 ms": len(_LONG_TURN.findall(logs)),
        "lines of the agents' logs": logs.count("\n"),
    }
    return figures, faults


def report(figures: dict[str, int], faults: dict[str, int | None]) -> bool:
    """Print the counts, and return whether nothing went wrong."""
    print("| what | count |\n|---|---|")
    for name, count in {**figures, **faults}.items():
        print(f"| {name} | {'unknown' if count is None else format(count, ',')} |")
    return all(count == 0 for count in faults.values())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--instances", type=int, default=20_000)
    parser.add_argument(
        "--flood", type=float, nargs="?", const=DEFAULT_RATE, metavar="RATE", help="requests a second, at most"
    )
    parser.add_argument("--logs", type=Path, help="copy the logs of all programs to this directory")
    arguments = parser.parse_args()
    with secured_datacenter(servers=3, clients=2, logs=arguments.logs) as datacenter, ExitStack() as cleanup:
        fill_catalog(datacenter.connect(datacenter.clients[0]), arguments.instances)
        start_mesh(datacenter, cleanup)
        flood = Flood(datacenter, arguments.flood, arguments.minutes * 60) if arguments.flood else None
        outages, start = Outages(), time.time()
        clients = Clients(datacenter, outages, arguments.instances)
        with clients.running(), flood.running() if flood else nullcontext():
            kills = kill_agents(datacenter, outages, arguments.minutes)
        time.sleep(5)  # for the last changes to reach the catalog and all servers
        print("killed:", ", ".join(f"{role} {count} times" for role, count in kills.items()))
        figures, faults = count_results(datacenter, clients, outages, arguments.instances, start)
        if flood is not None:
            figures |= {f"flood: status {status or 'none'}": count for status, count in sorted(flood.statuses.items())}
        return not report(figures, faults)


if __name__ == "__main__":
    sys.exit(main())
