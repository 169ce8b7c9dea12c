"""
A datacenter with access control, backups and a peer, the faults that can be injected into it, and how the overview
shows each. L{tests.browser.test_outages} tests them, and C{benchmarks.outages} measures them.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from tests.browser.browser import MANAGER
from tests.real.cluster import HTTP_PORT, Cluster, ClusterAgent
from tests.real.process import fetch, until

#: The service whose sidecar fails, and the check of that sidecar.
SERVICE, SIDECAR_CHECK = "checkout", "sidecar-ready"
PEER = "west"
#: The directory of backups, from that of the agents, and their schedule. A failure shows only at the next attempt.
BACKUPS, BACKUP_INTERVAL = "backups/dc1", "10s"

#: The machine that runs the tests may have a slow or a full disk. Such findings, and their marks, are left out.
_LOOK = """
const all = (selector) => [...document.querySelectorAll(selector)];
const ofDisks = all(".finding[data-problem$='-disk']");
const expected = {Overview: ofDisks.length, Servers: ofDisks.filter((one) => one.dataset.area === "servers").length};
const entry = (mark) => mark.parentNode.textContent.trim();
return [
  all(".finding:not([data-problem$='-disk'])").map((one) => [one.dataset.problem, one.dataset.area, one.innerText]),
  all("[aria-label='Failing services'] li").map((one) => one.innerText),
  all("aside nav .mark").filter((one) => one.dataset.count > (expected[entry(one)] || 0)).map(entry),
  document.querySelector(".banner")?.dataset.cause ?? "",
  all(".panel .group").map((one) => one.innerText).join("\\n"),
  all(".overview .sign.passing").length > 0,
];
"""


class View(NamedTuple):
    """
    What the overview shows.

    @ivar findings: the problem, the area and the text of each.
    @ivar services: the text of each failing service.
    @ivar marks: the entries of the sidebar that have one.
    @ivar banner: the cause that it names; empty if there is no banner.
    @ivar panel: the text about servers, jobs and certificates.
    @ivar claims_health: something has the sign for "healthy".
    """

    findings: list[list[str]]
    services: list[str]
    marks: list[str]
    banner: str
    panel: str
    claims_health: bool

    def finds(self, area: str, text: str = "", problem: str = "") -> bool:
        """Whether there is a finding of an area with a text, and of a problem if one is given."""
        return any(one[1] == area and text in one[2] and problem in ("", one[0]) for one in self.findings)

    @property
    def is_healthy(self) -> bool:
        """Whether nothing is marked, and all servers and the peer are shown as working."""
        is_complete = self.panel.count("healthy") == 3 and "connected" in self.panel and self.claims_health
        return is_complete and not (self.findings or self.services or self.marks or self.banner)


def look(browser: Any) -> View:
    """What the overview in a browser shows now."""
    return View(*browser.execute_script(_LOOK))


def call(agent: ClusterAgent, method: str, path: str, value: object = None) -> Any:
    """Send a request with every permission until it succeeds, and return the decoded response."""
    body = None if value is None else json.dumps(value)
    answers = []

    def succeeds() -> bool:
        answers.append(fetch(agent.host, HTTP_PORT, method, path, body, headers={"X-Consul-Token": MANAGER}))
        return answers[-1].status == 200

    until(succeeds, lambda: f"{method} {path} at {agent.name}: {answers[-1:]}")
    return answers[-1].json() if answers[-1].body else None


class Datacenter:
    """
    Three servers and two client agents, which deny by default, and a peered cluster of one server.

    @ivar viewer: the client agent that serves the page. C{other} is the other one.
    @ivar backups: the directory of scheduled snapshots.
    """

    def __init__(self, directory: Path, **settings: Any) -> None:
        """@param settings: keys as in a file, for all agents of the datacenter."""
        self.backups = directory / BACKUPS
        for path in (self.backups, directory / PEER):
            path.mkdir(parents=True)
        tokens = {"initial_management": MANAGER, "agent": MANAGER}
        schedule = {
            "snapshot": {"interval": BACKUP_INTERVAL, "retain": 2},
            "local_storage": {"path": BACKUPS},
        }
        self.cluster = Cluster(
            directory,
            servers=3,
            clients=2,
            acl={"enabled": True, "default_policy": "deny", "tokens": tokens},
            ui_config={"enabled": True},
            snapshot_agent=schedule,
            **settings,
        )
        self.viewer, self.other = self.cluster.agents[3:]
        self._peer_cluster = Cluster(directory / PEER, servers=1, datacenter=PEER)
        (self.peer,) = self._peer_cluster.agents
        self.site = f"http://{self.viewer.host}:{HTTP_PORT}"

    def start(self) -> None:
        """Start all agents, register the service, and let the peer dial this datacenter."""
        self.cluster.start()
        self.peer.start()
        check = {"CheckID": SIDECAR_CHECK, "Name": "Envoy is ready", "TTL": "1h", "Status": "passing"}
        service = {"Name": SERVICE, "Port": 8080, "Connect": {"SidecarService": {"Checks": [check]}}}
        call(self.viewer, "PUT", "/v1/agent/service/register", service)
        until(lambda: len(call(self.viewer, "GET", "/v1/catalog/nodes")) == 5, lambda: "not all agents have joined")
        token = call(self.viewer, "POST", "/v1/peering/token", {"PeerName": PEER})["PeeringToken"]
        call(self.peer, "POST", "/v1/peering/establish", {"PeerName": "dc1", "PeeringToken": token})

    def stop(self) -> None:
        """Kill all agents."""
        self.cluster.stop()
        self._peer_cluster.stop()

    def followers(self) -> list[ClusterAgent]:
        """The running servers that do not lead."""
        leader = until(lambda: call(self.viewer, "GET", "/v1/status/leader"), lambda: "there is no leader")
        return [server for server in self.cluster.servers if server.is_up and server.host != leader.partition(":")[0]]

    def log_in(self, browser: Any) -> None:
        """Open the overview in a browser, with a token that may do everything."""
        request = {"Description": "On call", "Policies": [{"Name": "global-management"}]}
        token = call(self.viewer, "PUT", "/v1/acl/token", request)
        browser.get(f"{self.site}/ui/robots.txt")
        browser.execute_script("localStorage.setItem('consul:token', arguments[0])", json.dumps(token))
        browser.get(f"{self.site}/ui/")


Condition = Callable[[View], bool]


@dataclass(frozen=True)
class Fault:
    """
    A fault that has been injected.

    @ivar signs: what the page must come to show, in this order, each with a name.
    @ivar is_gone: whether none of its marks is left.
    """

    signs: Mapping[str, Condition]
    repair: Callable[[], object]
    is_gone: Condition


def _in_area(area: str, mark: str, repair: Callable[[], object], **signs: Condition) -> Fault:
    """A fault that the doctor finds in an area. @param mark: the entry of the sidebar that only this area marks."""

    def is_gone(view: View) -> bool:
        return not view.finds(area) and mark not in view.marks and not view.banner

    marked = {"marked": lambda view: {mark or "Overview", "Overview"} <= set(view.marks)}
    return Fault({**signs, **marked}, repair, is_gone)


def fail_sidecar(datacenter: Datacenter) -> Fault:
    """The check of a sidecar fails, and that of its service does not."""
    call(
        datacenter.viewer,
        "PUT",
        f"/v1/agent/check/fail/{SIDECAR_CHECK}?note=dial+tcp+127.0.0.1:21000:+connection+refused",
    )

    def is_named(view: View) -> bool:
        return any(text.split()[0] == SERVICE and "sidecar" in text.lower() for text in view.services)

    return Fault(
        {"named": is_named, "marked": lambda view: "Services" in view.marks},
        lambda: call(datacenter.viewer, "PUT", f"/v1/agent/check/pass/{SIDECAR_CHECK}"),
        lambda view: not view.services and "Services" not in view.marks,
    )


def fail_backups(datacenter: Datacenter) -> Fault:
    """The directory of backups is gone, as if it had been unmounted."""
    away = datacenter.backups.rename(datacenter.backups.with_name("unmounted"))
    return _in_area(
        "backups",
        "",
        lambda: away.rename(datacenter.backups),
        named=lambda view: view.finds("backups", BACKUPS),
    )


def break_peer(datacenter: Datacenter) -> Fault:
    """The only server of the peer is killed."""
    datacenter.peer.kill()
    return _in_area("peers", "Peers", datacenter.peer.start, named=lambda view: view.finds("peers", PEER))


def pause_other_agent(datacenter: Datacenter) -> Fault:
    """A client agent is suspended."""
    agent = datacenter.other
    agent.pause()
    return _in_area("nodes", "Members", agent.resume, named=lambda view: view.finds("nodes", agent.name))


def pause_own_agent(datacenter: Datacenter) -> Fault:
    """The agent that serves the page is suspended."""
    datacenter.viewer.pause()
    return Fault(
        {"banner": lambda view: view.banner == "agent", "outdated": lambda view: not view.claims_health},
        datacenter.viewer.resume,
        lambda view: not view.banner and view.claims_health,
    )


def kill_server(datacenter: Datacenter) -> Fault:
    """A follower is killed, and autopilot removes it."""
    server = datacenter.followers()[0]
    server.kill()
    return _in_area(
        "servers",
        "Servers",
        server.start,
        named=lambda view: view.finds("servers", server.name),
        removed=lambda view: view.finds("servers", server.name, "removed-server"),
    )


def lose_quorum(datacenter: Datacenter) -> Fault:
    """All followers are killed. The repair starts every server that does not run."""
    for server in datacenter.followers():
        server.kill()
    return _in_area(
        "servers",
        "Servers",
        datacenter.cluster.start,
        banner=lambda view: bool(view.banner),
        named=lambda view: view.finds("servers", problem="lost-quorum"),
    )


#: Each function injects a fault.
FAULTS = (fail_sidecar, fail_backups, break_peer, pause_other_agent, pause_own_agent, kill_server, lose_quorum)
