"""
What a silent server, a silent link and the loss of the primary datacenter cost the other datacenters. As root:

    python -m benchmarks.datacenters [--program /usr/bin/consul] [--logs DIRECTORY]

Real agents and Envoys run in two network namespaces without a route out, joined by a link with a round trip of 100 ms.
Loops send local and remote requests during all faults. At the end, dc2 is made the primary by a rolling restart.
The exit status is 1 if a local request to txconsul fails. A run takes three to four minutes.
"""

import argparse
import math
import sys
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from typing import Any, NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature

from benchmarks.federation import (
    FAILOVER_ADDRESSES,
    FAILOVER_NAME,
    LOCAL_DB,
    PRIMARY_DB,
    START_SECONDS,
    TOKENS,
    Federation,
    call,
    resolve,
    send_through_sidecar,
)
from benchmarks.report import print_header, print_row
from benchmarks.secured import RequestFailed, wait_for
from tests.real.namespaces.network import Agent, Site, skip_reason

#: How long the phases last. The link is silent for longer than C{acl.token_ttl}.
HEALTHY_SECONDS, SILENT_SERVER_SECONDS, SILENT_LINK_SECONDS, LOST_SECONDS = 5, 25, 45, 10
#: Before each restart, so that autopilot's view of the servers is newer than the last one.
RESTART_PAUSE_SECONDS = 5
#: The longest wait for a recovery.
RECOVERY_SECONDS = 40
#: When clients give up. One that resolves a name in another datacenter asks again soon, as resolvers do.
LOCAL_TIMEOUT, REMOTE_TIMEOUT, RETRY_TIMEOUT = 20, 60, 2
PAUSE_SECONDS = 0.25
#: No loop sends more requests.
MOST_REQUESTS = 4000
NEW_SIDECAR_PORT = 9003


class Attempt(NamedTuple):
    """One request. @ivar error: None if it succeeded."""

    start: float
    end: float
    result: Any
    error: OSError | None


class Loop:
    """A thread that repeats a request, with a pause after each."""

    def __init__(self, name: str, send: Callable[[], object]) -> None:
        self.name = name
        self.attempts: list[Attempt] = []
        self._send = send
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        for _ in range(MOST_REQUESTS):
            start, result, error = time.monotonic(), None, None
            try:
                result = self._send()
            except OSError as failure:
                error = failure
            except Exception as failure:  # an invalid response must not end the loop unnoticed
                error = RequestFailed(repr(failure))
            self.attempts.append(Attempt(start, time.monotonic(), result, error))
            if self._stopped.wait(PAUSE_SECONDS):
                return

    def stop(self) -> None:
        """Send no further request."""
        self._stopped.set()

    def join(self) -> None:
        """Wait for the end of the last request."""
        self._thread.join()

    def seconds_until(self, since: float, matches: Callable[[Attempt], object] = lambda one: not one.error) -> float:
        """From a moment to the end of the first matching request that began after it. Infinite if there is none."""
        return next((one.end - since for one in self.attempts if one.start >= since and matches(one)), math.inf)


def finish(loops: list[Loop]) -> None:
    """Stop loops, and wait for their last requests."""
    for loop in loops:
        loop.stop()
    for loop in loops:
        loop.join()


def wait_for_success(loops: Iterable[Loop], since: float, limit: float) -> list[Loop]:
    """Wait until each loop has succeeded after a moment, for at most C{limit} seconds from it. Return the others."""
    while (
        loops := [one for one in loops if one.seconds_until(since) == math.inf]
    ) and time.monotonic() < since + limit:
        time.sleep(PAUSE_SECONDS)
    return loops


def format_seconds(seconds: float, limit: float) -> str:
    """A time that was watched up to a limit."""
    return f"more than {limit:.0f} s" if seconds >= limit else f"{seconds:.2f} s"


def local_loops(federation: Federation, datacenter: str) -> list[Loop]:
    """Start the requests that need only this datacenter. They go to its client agent."""
    client = federation.clients[datacenter]
    numbers = count(1)

    def send(token: str, method: str, path: str) -> Any:
        result = call(client, method, path.format(next(numbers)), 1 if method == "PUT" else None, token, LOCAL_TIMEOUT)
        if not result:
            raise RequestFailed(f"the response is {result!r}")
        return result

    requests = {
        "KV write": ("PUT", "kv/app/key"),
        "KV read": ("GET", "kv/app/key"),
        "health": ("GET", "health/service/db?passing"),
        "leaf certificate": ("GET", "agent/connect/ca/leaf/job-{}"),  # a new name, so that each one is signed
    }
    senders: dict[str, Callable[[], object]] = {
        f"{name}, {kind} token": partial(send, token, *request)
        for kind, token in (("local", federation.local_tokens[datacenter]), ("global", TOKENS["application"]))
        for name, request in requests.items()
    }
    senders["DNS"] = partial(resolve, client, "db.service.consul", LOCAL_TIMEOUT)
    senders["between sidecars"] = partial(send_through_sidecar, client, LOCAL_DB, LOCAL_TIMEOUT)
    return [Loop(f"{datacenter}: {name}", sender) for name, sender in senders.items()]


def sign_with_new_root(client: Agent, old_roots: set[str]) -> None:
    """Get a new certificate. @raise OSError: its chain does not begin at a root whose ID is new."""
    pem = call(client, "GET", f"agent/connect/ca/leaf/job-{uuid.uuid4()}")["CertPEM"]
    chain = x509.load_pem_x509_certificates(pem.encode())
    for root in call(client, "GET", "connect/ca/roots")["Roots"]:
        if root["ID"] not in old_roots:
            try:
                chain[0].verify_directly_issued_by(x509.load_pem_x509_certificate(root["RootCert"].encode()))
            except ValueError, InvalidSignature:
                continue
            return
    raise RequestFailed("the certificate is not signed by a new root")


class Scenario:
    """
    The faults, one after the other. Remote requests go from dc2 to dc1.

    @ivar phases: the name and the start of each.
    @ivar times: the rows of the table of times.
    """

    def __init__(self, federation: Federation) -> None:
        self._federation = federation
        self._client = client = federation.clients["dc2"]
        self.phases: list[tuple[str, float]] = []
        self.times: list[tuple[str, str]] = []
        self._local = {datacenter: local_loops(federation, datacenter) for datacenter in federation.clients}
        read = ("GET", "catalog/service/db?dc=dc1", None, TOKENS["application"], REMOTE_TIMEOUT)
        self._reads = [
            Loop(f"remote read at {agent.name}", partial(call, agent, *read))
            for agent in (*federation.servers["dc2"], client)
        ]
        self._failover = Loop("failover", partial(resolve, client, FAILOVER_NAME, RETRY_TIMEOUT))
        self._across = Loop("remote sidecar", partial(send_through_sidecar, client, PRIMARY_DB, RETRY_TIMEOUT))
        self._remote = [*self._reads, self._failover, self._across]

    @property
    def local(self) -> list[Loop]:
        """The loops of local requests in both datacenters."""
        return [loop for loops in self._local.values() for loop in loops]

    def run(self) -> None:
        """Wait until every request works, and go through the phases."""
        try:
            for datacenter in self._local:
                self._federation.wait_until_healthy(datacenter)
            if failing := wait_for_success([*self.local, *self._remote], time.monotonic(), START_SECONDS):
                raise TimeoutError("; ".join(f"{loop.name}: {loop.attempts[-1].error}" for loop in failing))
            self._silence_server()
            self._silence_link()
            self._replace_primary()
        finally:
            for loop in self._remote:
                loop.stop()
            finish(self.local)

    def _begin(self, phase: str) -> float:
        print(f"{time.strftime('%X')} {phase}", file=sys.stderr, flush=True)
        self.phases.append((phase, time.monotonic()))
        return self.phases[-1][1]

    def _record(self, name: str, seconds: float, limit: float) -> None:
        self.times.append((name, format_seconds(seconds, limit)))

    def _silence_server(self) -> None:
        """Drop the packets of the server of dc1 that gets the most, since an unused one would cost nothing."""
        link = self._federation.link
        self._begin("no fault")
        link.packets.clear()
        time.sleep(HEALTHY_SECONDS)
        link.silent_host = max((one.address for one in self._federation.servers["dc1"]), key=link.packets.__getitem__)
        start = self._begin("one server of dc1 is silent on the link")
        time.sleep(SILENT_SERVER_SECONDS)
        link.silent_host, end = "", time.monotonic()
        ended = [[one for one in loop.attempts if start <= one.end <= end] for loop in self._reads]
        successes = [[start, *(one.end for one in attempts if not one.error), end] for attempts in ended]
        # A read that was almost complete can still succeed, so a wait that lasts to the end may be a little shorter.
        longest = max(later - earlier for moments in successes for earlier, later in pairwise(moments))
        self._record("silent server: longest time without a remote read", longest, SILENT_SERVER_SECONDS - 1)
        failures = sum(bool(one.error) for attempts in ended for one in attempts)
        self.times.append(("silent server: remote reads that failed", str(failures)))
        wait_for_success(self._remote, end, RECOVERY_SECONDS)

    def _silence_link(self) -> None:
        link, primary = self._federation.link, self._federation.clients["dc1"]
        link.is_silent = True
        start = self._begin("the link is silent")
        token = call(primary, "PUT", "acl/token", {"Description": "written while the link is silent"})
        call(primary, "PUT", "config", {"Kind": "service-defaults", "Name": "late"})
        time.sleep(SILENT_LINK_SECONDS)
        failed = max(
            next((one.end - start for one in loop.attempts if one.error and one.end > start), math.inf)
            for loop in self._reads
        )
        self._record("silent link: until a remote read has failed at each agent", failed, SILENT_LINK_SECONDS)
        answered = self._failover.seconds_until(start, lambda one: one.result == FAILOVER_ADDRESSES["dc3"])
        self._record("silent link: until DNS answers from the next datacenter", answered, SILENT_LINK_SECONDS)

        link.is_silent = False
        start = self._begin("the link has returned")
        copies = [
            Loop("token", partial(self._find_token, token["AccessorID"])),
            Loop("entry", partial(call, self._client, "GET", "config/service-defaults/late")),
        ]
        wait_for_success([*self._remote, *copies], start, RECOVERY_SECONDS)
        finish(copies)
        for name, loops in (
            ("remote reads work at each agent", self._reads),
            ("a sidecar reaches dc1", [self._across]),
            ("a token and a config entry are replicated", copies),
        ):
            seconds = max(loop.seconds_until(start) for loop in loops)
            self._record(f"link returns: until {name}", seconds, RECOVERY_SECONDS)

    def _find_token(self, accessor: str) -> None:
        """Look in the list of dc2, since a read of one token may be passed on to the primary."""
        if all(token["AccessorID"] != accessor for token in call(self._client, "GET", "acl/tokens")):
            raise RequestFailed("the token is not replicated")

    def _replace_primary(self) -> None:
        federation, client = self._federation, self._client
        old_roots = {root["ID"] for root in call(client, "GET", "connect/ca/roots")["Roots"]}
        finish(self._local["dc1"])
        federation.lose_primary()
        self._begin("the primary is lost")
        time.sleep(LOST_SECONDS)

        self._begin("rolling restart of dc2")
        leader = call(client, "GET", "status/leader").partition(":")[0]
        for server in sorted(federation.servers["dc2"], key=lambda one: one.address == leader):
            time.sleep(RESTART_PAUSE_SECONDS)
            federation.wait_until_healthy("dc2")
            federation.restart(server, primary_datacenter="dc2")

        start = self._begin("dc2 is the primary")
        loops = {
            "a certificate is signed": lambda: call(client, "GET", f"agent/connect/ca/leaf/job-{uuid.uuid4()}"),
            "a certificate is signed by a new root": partial(sign_with_new_root, client, old_roots),
            "a global token is created": partial(call, client, "PUT", "acl/token", {}, timeout=RETRY_TIMEOUT),
        }
        started = [Loop(name, send) for name, send in loops.items()]
        federation.restart(federation.servers["dc3"][0], primary_datacenter="dc2")  # the new root waits for it
        failing = wait_for_success(started, start, RECOVERY_SECONDS)
        for loop in started:
            loop.stop()
            self._record(f"promotion: until {loop.name}", loop.seconds_until(start), RECOVERY_SECONDS)
        if not failing:
            self._add_sidecar()

    def _add_sidecar(self) -> None:
        """Start a sidecar, which gets a certificate of the new root. It must reach one that has run since the start."""
        self._begin("a new sidecar starts")
        call(self._client, "PUT", "connect/intentions/exact?source=api&destination=db", {"Action": "allow"})
        self._federation.start_service("dc2", "api", {"dc2": NEW_SIDECAR_PORT})
        send = partial(send_through_sidecar, self._client, NEW_SIDECAR_PORT, LOCAL_TIMEOUT)
        with suppress(TimeoutError):  # then the loop counts the failures
            wait_for(send, "the new sidecar", RECOVERY_SECONDS)
        self._local["dc2"].append(Loop("dc2: from a new sidecar", send))
        time.sleep(HEALTHY_SECONDS)


def report(scenario: Scenario) -> int:
    """Print the tables. A request belongs to the phase in which it began. @return: how many local requests failed."""
    errors: Counter[tuple[str, str, str]] = Counter()
    print_header("phase", "local requests", "failed", "longest", "which")
    for (phase, start), (_, end) in pairwise([*scenario.phases, ("", math.inf)]):
        sent = [(loop.name, one) for loop in scenario.local for one in loop.attempts if start <= one.start < end]
        failed = [(phase, name, " ".join(str(one.error).split())) for name, one in sent if one.error]
        seconds, slowest = max((one.end - one.start, name) for name, one in sent)
        print_row(phase, f"{len(sent):,}", len(failed), format_seconds(seconds, LOCAL_TIMEOUT), slowest)
        errors.update(failed)
    print_header("measure", "result")
    for row in scenario.times:
        print_row(*row)
    if errors:
        print_header("phase", "local request", "error", "times")
        for error, times in errors.most_common(20):
            print_row(*error, times)
    return errors.total()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.datacenters", description=__doc__)
    parser.add_argument("--program", default="", help="Consul's program (default: the txconsul of this checkout)")
    parser.add_argument("--logs", type=Path, help="a directory for the logs of agents and Envoys")
    options = parser.parse_args()
    if reason := skip_reason():
        sys.exit(reason)
    with Site() as site:
        federation = Federation(site, options.program)
        try:
            federation.start()
            scenario = Scenario(federation)
            scenario.run()
        finally:
            if options.logs:
                federation.save_logs(options.logs)
    failures = report(scenario)
    is_txconsul = not options.program or "txconsul" in Path(options.program).name
    return 1 if failures and is_txconsul else 0


if __name__ == "__main__":
    sys.exit(main())
