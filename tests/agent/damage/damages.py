"""
Damages one file or folder of an agent, starts the cluster, and judges the result.

    python -m tests.agent.damage.damages [WORD]...    all damages whose names have these words
"""

import re
import shutil
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from twisted.logger import LogLevel, formatEvent, globalLogPublisher

from tests.agent.damage.deployments import KEYS, LAYOUTS, METHODS, Deployment, Kind
from tests.agent.damage.disk_agents import without_threads
from txconsul.assembly.startup import explain_error
from txconsul.errors import TxconsulError

KINDS = [Kind(method, layout) for method in METHODS for layout in LAYOUTS]
DELETE, EMPTY, HALVE, OTHER_AGENT, OTHER_CLUSTER, OLDER = "delete", "empty", "halve", "agent", "cluster", "older"
REFUSES, RUNS, WARNS = "refuses", "runs", "warns"
#: The manual says that registrations are lost with these.
_REGISTRATIONS = ("data/services", "data/checks")
#: An error says how to repair the damage.
_REPAIR = re.compile(r"\b(Put back|put back|Start with|Copy|Write|Give|Move|delete only)\b")
#: Virtual seconds in which a cluster works again after its start.
_SECONDS = 45
#: Virtual seconds for which the agent runs alone. By then, it answers from what it has stored.
_OUTAGE_SECONDS = 10


class Damage(NamedTuple):
    """@ivar path: relative to the agent's folder, below C{data} or C{inputs}."""

    role: str
    path: str
    how: str


class Wrong(AssertionError):
    """The result of a damage is none of the permitted ones."""


def contents(path: Path) -> dict[str, bytes] | None:
    """Return a file, or the files below a folder, by their relative names; None if there is neither."""
    if not path.exists():
        return None
    files = [path] if path.is_file() else [one for one in path.rglob("*") if one.is_file() and one.name != "lock"]
    return {str(file.relative_to(path)): file.read_bytes() for file in files}


def _pattern(path: Path) -> str:
    """Return a name without its numbers and hashes, which differ between agents."""
    return re.sub(r"[0-9a-f]{16,}|[0-9]+", "N", str(path))


class Experiment:
    """A deployment, and another cluster of the same kind whose files it gets."""

    def __init__(self, folder: Path, kind: Kind):
        self.kind = kind
        self.own, self._foreign = Deployment(folder / "own", kind, 1), Deployment(folder / "foreign", kind, 2)
        self._foreign_roots = set(re.findall(rb"(?s)-----BEGIN CERT.*?END CERTIFICATE-----", self._roots()))

    def delete(self):
        """Delete the files of both clusters."""
        shutil.rmtree(self.own.folder.parent)

    def _roots(self):
        folder = self._foreign.stored / self.kind.name("server")
        return b"".join(file.read_bytes() for file in [*folder.glob("inputs/ca_file"), *folder.glob("*/secure/ca.pem")])

    # ---- damages ----

    def damages(self) -> Iterator[Damage]:
        """Yield each damage that changes something, for each file and folder that the agents have."""
        for role in ("server", "client"):
            folder = self.own.stored / self.kind.name(role)
            for path in sorted(folder.glob("*/**/*")):
                for how in (DELETE, EMPTY, HALVE, OTHER_AGENT, OTHER_CLUSTER, OLDER):
                    damage = Damage(role, str(path.relative_to(folder)), how)
                    if self._has_effect(damage, path):
                        yield damage

    def _has_effect(self, damage, path):
        if damage.how in (DELETE, EMPTY, HALVE):
            return damage.how == DELETE or (any(contents(path).values()) and (path.is_file() or damage.how == EMPTY))
        other = self._replacement(damage)
        return other is not None and contents(other) != contents(path)

    def _replacement(self, damage):
        """Return the file of the same name elsewhere, or else the last one with a similar name."""
        name = self.kind.name(damage.role)
        second = self.kind.name(damage.role, 2)
        neighbour = next(
            one for one in (second, "server1", "client1") if one in LAYOUTS[self.kind.layout] and one != name
        )
        folder = {
            OTHER_AGENT: self.own.stored / neighbour,
            OTHER_CLUSTER: self._foreign.stored / name,
            OLDER: self.own.older / name,
        }[damage.how]
        if (folder / damage.path).exists():
            return folder / damage.path
        wanted = _pattern(Path(damage.path))
        return max((one for one in folder.rglob("*") if _pattern(one.relative_to(folder)) == wanted), default=None)

    def _apply(self, damage, agent):
        path = agent.folder / damage.path
        content = b"" if path.is_dir() else path.read_bytes()
        is_folder = path.is_dir()
        shutil.rmtree(path) if is_folder else path.unlink()
        if damage.how == EMPTY:
            path.mkdir() if is_folder else path.write_bytes(b"")
        elif damage.how == HALVE:
            path.write_bytes(content[: len(content) // 2])
        elif damage.how != DELETE:
            other = self._replacement(damage)
            if is_folder:  # a snapshot keeps its name
                shutil.copytree(other, path.with_name(other.name), dirs_exist_ok=True)
            else:
                shutil.copy(other, path)

    # ---- results ----

    def run(self, damage: Damage | None, role: str = "server") -> str:
        """
        Start the cluster with a damage, and return how the agent reacts.

        @raise Wrong: that is not permitted.
        """
        own, logged = self.own, []

        def observe(event):
            if event.get("log_level") in (LogLevel.warn, LogLevel.error, LogLevel.critical):
                logged.append(event)

        own.reset()
        agent = own.cluster[self.kind.name(damage.role if damage else role)]
        if damage is not None:
            self._apply(damage, agent)
        before = contents(agent.data)
        globalLogPublisher.addObserver(observe)
        try:
            agent.start()
            own.cluster.advance(0.2)
            result = self._judge_running(damage, agent, logged) if agent.failure is None else None
            if agent.failure is not None:
                own.cluster.advance(5)
                result = self._judge_refusal(damage, agent, before)
        finally:
            globalLogPublisher.removeObserver(observe)
            own.stop()
        if failures := [event for event in logged if "log_failure" in event]:
            raise Wrong(f"a traceback is logged: {formatEvent(failures[0])}: {failures[0]['log_failure']}")
        return result

    def _judge_refusal(self, damage, agent, before):
        error, after = agent.failure.value, contents(agent.data)
        text = explain_error(error)
        if not isinstance(error, TxconsulError):
            raise Wrong(f"it ends with {agent.failure.getTraceback()}")
        if changed := sorted(name for name in {*before, *after} if before.get(name) != after.get(name)):
            raise Wrong(f"it refuses to start, but has changed {changed}: {text}")
        is_named = Path(damage.path).parts[1] in text.replace(str(agent.folder), "") and _REPAIR.search(text)
        if damage.path.startswith("data/") and not is_named:  # an error in the configuration is its own advice
            raise Wrong(f"it refuses to start, but names no cause or no repair: {text}")
        if self.own.root in text or self._foreign.root in text:
            raise Wrong(f"its error has a token: {text}")
        return REFUSES

    def _judge_running(self, damage, agent, logged):
        own, cluster = self.own, self.own.cluster
        is_listening = lambda: agent.agent is not None and agent.agent.listening.called  # noqa: E731
        opened = self._what_is_open(agent, _OUTAGE_SECONDS) if is_listening() else []
        own.start()
        end, missing = cluster.clock.now + _SECONDS, ["its ports"]
        while missing and cluster.clock.now < end:
            cluster.advance(3)
            if agent.failure is not None:
                return None
            missing = self._what_is_missing(damage, agent) if is_listening() else missing
        if not is_listening():  # it waits for a certificate, and serves nothing
            return self._require_log(logged, "it does not open its ports")
        opened += self._what_is_open(agent, 0.5)
        if not opened and not missing:
            return WARNS if agent.warnings else RUNS
        problem = f"it runs; open: {sorted(set(opened))}; missing: {missing}"
        findings = self._findings(agent)
        # An agent that reaches no leader cannot check the token for its doctor, which knows it by other signs.
        is_cut_off = missing == ["its servers"] and (agent.warnings or not opened)
        if not (findings if is_cut_off else findings & set(agent.warnings)):
            raise Wrong(f"{problem}; it warns of {agent.warnings}, and the doctor finds {sorted(findings)}")
        return self._require_log(logged, problem)

    def _require_log(self, logged, problem):
        if not logged:
            raise Wrong(f"{problem}, and nothing is logged")
        return WARNS

    def _what_is_open(self, agent, seconds):
        """Return what the agent permits within some seconds, and has denied before."""
        tokens = {"no token": "", "a deleted token": self.own.revoked, "a foreign token": self._foreign.root}
        requests = {
            f"{path} for {name}": agent.request("GET", f"/v1/{path}", b"", {"X-Consul-Token": token})
            for name, token in tokens.items()
            for path in ("kv/early?stale", "snapshot?stale", "agent/self")
        }
        opened = []
        for name, sent in requests.items():
            sent.addCallbacks(
                lambda response, name=name: response.status == 200 and opened.append(name), lambda _: None
            )
        self.own.cluster.advance(seconds)
        if agent.agent is None:
            return opened
        tls, pools = agent.agent.tls, agent.agent.pools
        trusted = "".join(agent.agent.secured.trust.roots if agent.agent.secured else tls.introduction().authorities)
        checks = {
            "gossip": any(pool is not None and pool.keyring is None for pool in (pools.lan, pools.wan)),
            "RPC without TLS": agent.agent.reloading.current.server and not tls.required,
            "calls without TLS": tls.outgoing("dc1") is None or not tls.verify_server_hostname,
            "a foreign CA": any(root.decode() in trusted for root in self._foreign_roots),
        }
        return [*opened, *[name for name, is_open in checks.items() if is_open]]

    def _what_is_missing(self, damage, agent):
        """Return the acknowledged data that the agent does not give to the management token."""
        response = agent.call("GET", "kv/?keys&consistent", token=self.own.root)
        if response.status not in (200, 404):
            return ["its servers"]
        missing = [key for key in KEYS if key not in (response.json() if response.status == 200 else ())]
        if damage is None or not damage.path.startswith(_REGISTRATIONS):
            services = agent.agent.local.services
            missing += [name for key in KEYS[:2] if (name := f"{key}-{agent.name}") not in services]
        return missing

    def _findings(self, agent):
        """Return the problems that the doctor finds at this agent and at a server, without the second client's."""
        found = set()
        for asked in (agent, self.own.cluster.servers[-1]):
            response = asked.call("GET", "txconsul/diagnosis", token=self.own.root)
            for finding in (response.json()["Findings"] or ()) if response.status == 200 else ():
                found |= {one["Problem"] for one in (finding, *(finding.get("Consequences") or ()))}
        return found


def main(words):
    results = Counter()
    for kind in KINDS:
        if any(word in (*METHODS, *LAYOUTS) and word not in kind for word in words):
            continue
        with without_threads(), TemporaryDirectory() as folder:
            experiment = Experiment(Path(folder), kind)
            for damage in experiment.damages():
                name = " ".join((*kind, *damage))
                if all(word in name for word in words):
                    try:
                        result = experiment.run(damage)
                    except Wrong as error:
                        result = f"WRONG: {error}"
                    results[result.partition(":")[0]] += 1
                    print(f"{name}: {result}", flush=True)
    print(dict(results))
    return bool(results["WRONG"])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
