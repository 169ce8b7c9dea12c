"""The ways by which requests enter an agent, and why they fail there."""

from __future__ import annotations

from txconsul.records.base import Record

#: The entrances. These failures count at each of them:
#:
#:   - connections: the agent has no file descriptors left, or an address has too many connections. Refusals of an
#:     address with more than 20 connections do not count while other addresses are accepted.
#:   - HTTP, for each route: an error of the agent, a limit, no free port for a sidecar, C{allow_write_http_from},
#:     C{write_timeout}, or a C{default} token that does not exist.
#:   - RPC: an error of the server, a raised C{session_ttl_min}, or a prepared query whose own token does not exist.
#:   - DNS: SERVFAIL for an error of the agent, a limit, or a C{dns} token that does not exist; NXDOMAIN because that
#:     token may not read the instances; REFUSED for C{.consul} if C{domain} is another domain.
#:   - recursors: for most queries, no recursor responds, or all respond with errors for different names.
#:   - signing: the authority fails, or its limit refuses a valid request.
#:   - logins: the provider of an auth method does not respond, or responds with an error.
#:   - proxies: a connected Envoy rejects its configuration, has a closed listener, or lacks the mesh gateways for an
#:     upstream. Or an upstream with a local port is in an unknown datacenter, or has no instance in the mesh although
#:     its service is healthy. Missing mesh gateways also count for a registered sidecar whose Envoy has not started.
#:     A skipped extension counts too, unless a constraint on a version is the reason.
#:   - checks: the program of a script check cannot be started. Its service is critical then, however healthy it is.
#:   - local ports: an instance that only servers can reach gets no port, or the servers do not connect to it.
#:
#: A caller's own mistake never counts. A missing leader, server or datacenter has a finding of its own.
CONNECTIONS, HTTP, RPC, DNS, RECURSORS = "connections", "http", "rpc", "dns", "recursors"
SIGNING, LOGINS, PROXIES, CHECKS = "signing", "logins", "proxies", "checks"
LOCAL_PORTS = "local-ports"
ENTRANCES = (CONNECTIONS, HTTP, RPC, DNS, RECURSORS, SIGNING, LOGINS, PROXIES, CHECKS, LOCAL_PORTS)
#: The causes of failures: a limit or another setting refuses, a token of the agent is refused, the agent has no file
#: descriptors left, a part of the mesh does not exist, or anything else.
LIMIT, SETTING, OWN_TOKEN, NO_FILES, NO_ROUTE, FAULT = "limit", "setting", "token", "files", "route", "fault"
#: The agent gets more than it can do; see L{txconsul.metrics.overload}.
OVERLOAD = "overload"
#: A proxy serves its traffic, but without an optional extension.
EXTENSION = "extension"
CAUSES = (OVERLOAD, EXTENSION, LIMIT, SETTING, OWN_TOKEN, NO_FILES, NO_ROUTE, FAULT)
#: The code in the report of a client agent. Its name is a L{EntranceFailure.kind}, and its figure the percentage.
FAILING_REQUESTS = "failing-requests"
FAILURE_KINDS = frozenset(f"{entrance}.{cause}" for entrance in ENTRANCES for cause in CAUSES)


class EntranceFailure(Record, frozen=True):
    """
    Failures with one cause at one entrance, which last and are not the callers' own mistake.

    @ivar subjects: what the requests were for, such as routes or ports. Clients cannot choose these.
    @ivar failures: how many of C{requests} have failed recently. Both are 0 if a probe has found the failure.
    @ivar age: the seconds for which it has lasted; 0 if that is not known.
    @ivar error: the last one, without secrets.
    """

    entrance: str = ""
    cause: str = ""
    subjects: tuple[str, ...] = ()
    failures: int = 0
    requests: int = 0
    age: int = 0
    error: str = ""

    @property
    def kind(self) -> str:
        """The entrance and the cause, such as C{dns.token}."""
        return f"{self.entrance}.{self.cause}"

    @property
    def percentage(self) -> int:
        """The share of the requests that fail, rounded up."""
        return -(-100 * self.failures // self.requests) if self.requests else 100
