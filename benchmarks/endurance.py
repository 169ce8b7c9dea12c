"""
A secured datacenter runs for hours under a steady load: does an agent grow, lose a write, or log a traceback?

    python -m benchmarks.endurance [--minutes 120] [--instances 20000] [--program PATH] [--output DIRECTORY]

The clients of `production` and the churn of `soak` run together, at fixed rates, with requests that must fail and with
two Python services in the mesh. Without --program, a copy of this checkout is installed first. The run needs the extra
`dev`, Vault and MinIO. Every minute an agent is killed. A backup goes to S3 every three minutes, and the gossip key is
rotated every six. Leaf certificates last one hour. The mesh's root is rotated once, from the built-in CA to Vault. That
happens early, so that the certificates also have to be renewed by their age.

The first server and the first client agent are never killed, and are sampled every few seconds. This server leads,
except that it hands over to another one for each kill of the leader. The medians of their memory, open files, threads,
timers and data directory must grow by less than 2 % from the third quarter of the run to the fourth. A short run misses
that, because the caches still fill. `endurance_samples` names two parts of these that have a fixed limit instead.
At the end, each agent makes a full collection, and a table has the frozen garbage that it has freed.

The output directory gets the samples, a plot, the tables, the errors and the logs. After SIGTERM, the counts until then
are printed. The exit status is 1 if a limit is missed or something went wrong.
"""

import argparse
import base64
import io
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, redirect_stdout
from functools import partial
from pathlib import Path

from benchmarks.agents import ROOT, program_command, program_environment
from benchmarks.endurance_clients import SteadyClients
from benchmarks.endurance_programs import Programs
from benchmarks.endurance_samples import SAMPLES_FILE, evaluate, print_garbage
from benchmarks.production import (
    KILL_EVERY_SECONDS,
    ROLES,
    count_results,
    find_leader,
    kill_and_restart,
    report,
    start_mesh,
)
from benchmarks.production_clients import Outages, fill_catalog, fill_check_histories
from benchmarks.secured import Datacenter, SecuredAgent, empty_datacenter, wait_for

#: With the default sizes, the caches would still fill in the last quarter, and the median of a data directory would
#: depend on whether the log has one segment or two.
SETTINGS = {
    "cache": {"max_bytes": 16 << 20},
    "raft_logstore": {"wal": {"segment_size_mb": 1}},
    "raft_snapshot_threshold": 4096,
    "raft_snapshot_interval": "10s",
    "connect": {"enabled": True, "ca_config": {"leaf_cert_ttl": "1h"}},
}
#: The gossip key is rotated before one of so many kills.
KILLS_PER_GOSSIP_KEY = 6
#: The mesh's root is rotated after this part of the run.
ROOT_ROTATION_AT = 1 / 12


class Operator:
    """
    Kills agents and rotates keys, one step after the other. A step that fails is counted, and the run goes on.

    @ivar done: counts the steps that have succeeded.
    @ivar crashes: counts the agents that have ended by themselves.
    """

    def __init__(self, datacenter: Datacenter, outages: Outages, clients: SteadyClients, vault: dict[str, str]) -> None:
        self.done: Counter[str] = Counter()
        self.crashes = 0
        self._datacenter = datacenter
        self._outages = outages
        self._clients = clients
        self._vault = vault
        self._server = clients.spared[0]

    def run(self, seconds: float) -> None:
        """Do the same steps in each quarter of this time, except for the rotation of the root."""
        start, kills = time.monotonic(), int(seconds / KILL_EVERY_SECONDS)
        for number in range(kills):
            time.sleep(max(0.0, start + (number + 0.2) * KILL_EVERY_SECONDS - time.monotonic()))
            self._restart_crashed_agents()
            if number >= kills * ROOT_ROTATION_AT and not self.done["rotations of the mesh's root"]:
                self._step("rotations of the mesh's root", self._rotate_root)
            if number % KILLS_PER_GOSSIP_KEY == 1:
                self._step("rotations of the gossip key", self._rotate_gossip_key)
            role = ROLES[number % len(ROLES)]
            self._step(f"kills: {role}", partial(self._kill, role))
            print(
                f"minute {number + 1}: {role}; {self._clients.count_actions():,} actions,"
                f" {len(self._clients.failures)} failures, {len(self._clients.exceptions)} exceptions;"
                f" load average {os.getloadavg()[0]:.1f}",
                file=sys.stderr,
                flush=True,
            )
        time.sleep(max(0.0, start + seconds - time.monotonic()))
        self._restart_crashed_agents()

    def _step(self, name: str, step: Callable[[], None]) -> None:
        try:
            step()
        except Exception:
            self._clients.add_exception(name)
        else:
            self.done[name] += 1

    def _restart_crashed_agents(self) -> None:
        for agent in self._datacenter.agents:
            if (status := agent.process.poll()) is not None:
                print(f"{time.strftime('%X')} {agent.name} has ended with status {status}", file=sys.stderr)
                self.crashes += 1
                agent.start()

    def _kill(self, role: str) -> None:
        datacenter = self._datacenter
        group = datacenter.clients if role == "client agent" else datacenter.servers
        agent = random.choice([agent for agent in group if agent not in self._clients.spared])
        api = datacenter.connect(self._server)
        wait_for(lambda: api.get("operator/autopilot/health")["FailureTolerance"], "three healthy voters")
        if find_leader(datacenter) is not self._server:  # after an election that is counted as a fault
            with self._outages.record(self._server, "leader"):
                transfer_leadership(datacenter, self._server)
        with self._outages.record(agent, role):
            if role == "leader":
                transfer_leadership(datacenter, agent)
                time.sleep(2)  # the new leader acknowledges writes before it is killed
            kill_and_restart(datacenter, agent)
            transfer_leadership(datacenter, self._server)

    def _rotate_gossip_key(self) -> None:
        api, new = self._datacenter.connect(self._server), base64.b64encode(os.urandom(32)).decode()

        def list_keys() -> set[str]:
            return {key for pool in api.get("operator/keyring") for key in pool["Keys"]}

        def change(method: str, key: str) -> bool:
            api.request(method, "operator/keyring", {"Key": key})
            return True

        # A request fails if a member misses its gossip message, so it is repeated.
        removals = [("DELETE", old) for old in wait_for(list_keys, "the gossip keys")]
        for method, key in [("POST", new), ("PUT", new), *removals]:
            wait_for(partial(change, method, key), f"{method} of a gossip key")
        wait_for(lambda: list_keys() == {new}, "the new gossip key to be the only one")

    def _rotate_root(self) -> None:
        api = self._datacenter.connect(self._server)
        old = api.get("connect/ca/roots")["ActiveRootID"]
        api.put("connect/ca/configuration", {"Provider": "vault", "Config": {**self._vault, "LeafCertTTL": "1h"}})
        wait_for(lambda: api.get("connect/ca/roots")["ActiveRootID"] != old, "the new root")


def transfer_leadership(datacenter: Datacenter, server: SecuredAgent) -> None:
    """Make this server the leader, unless it leads already."""
    api = datacenter.connect(server)

    def leads() -> bool:
        if find_leader(datacenter) is not server:
            id = api.get("agent/self")["Config"]["NodeID"]
            api.request("POST", f"operator/raft/transfer-leader?id={id}")
        return find_leader(datacenter) is server

    wait_for(leads, f"{server.name} to lead")


def install_copy(directory: Path) -> str:
    """Install this checkout into a new environment in this directory, and return the path of its program."""
    source, environment = directory / "source", directory / "venv"
    shutil.copytree(ROOT, source, ignore=shutil.ignore_patterns(".*", "__pycache__", "*.egg-info", "build", "tests"))
    program = str(environment / "bin" / "txconsul")
    subprocess.run([sys.executable, "-m", "venv", environment], check=True)
    install = [environment / "bin" / "pip", "install", "--quiet", "-c", ROOT / ".ci" / "constraints.txt"]
    subprocess.run([*install, f"{source}[aws,uvicorn]"], env=program_environment(program), check=True)
    return program


def run(datacenter: Datacenter, programs: Programs, instances: int, seconds: float, output: Path) -> bool:
    """Run the clients and the operator, print the tables, and return whether all limits were kept."""
    vault = programs.start_vault()
    outages, start = Outages(), time.time()
    clients = SteadyClients(datacenter, programs, outages, instances, output, seconds)
    operator = Operator(datacenter, outages, clients, vault)
    is_complete = False
    with clients.running():
        try:
            operator.run(seconds)
            is_complete = True
        except KeyboardInterrupt:
            print("The run was interrupted.", file=sys.stderr)
        except Exception:
            clients.add_exception("the operator")
    (output / "errors.txt").write_text("".join(f"{error}\n" for error in clients.exceptions + clients.failures))
    time.sleep(5)  # for the last changes to reach the catalog and all servers
    figures, faults = count_results(datacenter, clients, outages, instances, start)
    figures |= {**operator.done, "certificates of the two sidecars": len(clients.certificates)}
    figures["backups in the bucket"] = programs.count_backups()
    faults |= {"agents that ended by themselves": operator.crashes, "runs that ended early": int(not is_complete)}
    tables = io.StringIO()
    try:
        with redirect_stdout(tables):
            has_no_faults = report(figures, faults)
            print()
            keeps_limits = evaluate(output)
            print()
            print_garbage(datacenter, output)
            return keeps_limits and has_no_faults
    finally:
        print(tables.getvalue(), end="", flush=True)
        (output / "tables.md").write_text(tables.getvalue())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=120)
    parser.add_argument("--instances", type=int, default=20_000)
    parser.add_argument("--program", default="", metavar="PATH", help="an installed txconsul")
    default = ROOT / "build" / time.strftime("endurance-%Y%m%d-%H%M%S")
    parser.add_argument("--output", type=Path, default=default, metavar="DIRECTORY", help="by default below build/")
    arguments = parser.parse_args()
    if missing := [name for name in ("envoy", "vault", "minio") if shutil.which(name) is None]:
        parser.error(f"not on the PATH: {', '.join(missing)}; the extra `envoy` and script/conda-packages have them")
    if (arguments.output / SAMPLES_FILE).exists():
        parser.error(f"{arguments.output} has the samples of another run")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="txconsul-bench-")))
        program = arguments.program or install_copy(directory)
        subprocess.run([*program_command(program), "version"], env=program_environment(program), check=True)
        datacenter = cleanup.enter_context(empty_datacenter(program, arguments.output))
        arguments.output.mkdir(parents=True, exist_ok=True)
        print(f"The agents run in {datacenter.directory}. The output goes to {arguments.output}.", flush=True)
        programs = Programs(datacenter, cleanup)
        backups = {"snapshot": {"interval": "3m"}, "aws_storage": programs.start_s3()}
        datacenter.start(servers=3, clients=2, snapshot_agent=backups, **SETTINGS)
        fill_catalog(datacenter.connect(datacenter.clients[0]), arguments.instances)
        # At the clients' rate of changes, these would grow for more than ten hours, and hide a leak.
        fill_check_histories(datacenter.connect(datacenter.servers[0]), arguments.instances)
        start_mesh(datacenter, cleanup)
        programs.start_services()
        transfer_leadership(datacenter, datacenter.servers[0])
        return not run(datacenter, programs, arguments.instances, arguments.minutes * 60, arguments.output)


if __name__ == "__main__":
    sys.exit(main())
