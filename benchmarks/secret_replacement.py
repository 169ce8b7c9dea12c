"""
The time, the log entries and the longest turn of a replacement of all secrets, with the records of many agents.

    python -m benchmarks.secret_replacement [--agents 5000] [--stacks]

One secured server gets the records and tokens from a snapshot. These agents do not run, so the time has no wait for
their renewals. The progress is read once in a second, as the command does. The exit status is 3 if a turn is too long.
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path
from uuid import uuid4

from benchmarks.agents import address
from benchmarks.report import ABOVE_LIMIT, print_header, print_row
from benchmarks.secured import Connection, wait_for
from benchmarks.timed_agent import TimedAgent
from txconsul.leader.secure.tokens import agent_tokens, new_id, write_tokens
from txconsul.leader.secure.writer import SecureWriter
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.command import Command
from txconsul.records.secure.cluster import CLIENT, AgentRecord
from txconsul.state.history.authors import UNRECORDED
from txconsul.testing.memory_cluster import MemoryCluster

TURN_SECONDS_MAX = 0.025


def snapshot_with(agents: int) -> bytes:
    """Return a snapshot of a secured cluster with so many client agents, each with a node and two tokens."""
    with MemoryCluster(secure=True) as cluster:
        (server,) = cluster.servers
        assert server.agent is not None
        writer = server.agent.server.context.secure
        assert isinstance(writer, SecureWriter)
        cluster.result(writer.exclusively(lambda: admit(writer, agents)), 3600)
        return server.ask("GET", "/v1/snapshot", b"", {"X-Consul-Token": cluster.management_token}).body


async def admit(writer: SecureWriter, agents: int) -> None:
    """Write what the admission of so many client agents leaves in the state."""
    for name in (f"client{number}" for number in range(agents)):
        agent = AgentRecord(
            name=name,
            role=CLIENT,
            node_id=new_id(writer),
            key=sha256(name.encode()).hexdigest(),
            token_accessor=new_id(writer),
            dns_accessor=new_id(writer),
            is_complete=True,
        )
        tokens = agent_tokens(writer, agent, new_id(writer), new_id(writer))
        node = writer.propose(Command.REGISTER, RegisterRequest(node=name, id=agent.node_id, address="192.0.2.1"))
        await writer.together([node, write_tokens(writer, tokens, author=UNRECORDED), writer.put(agent)])


def last_index(connection: Connection) -> int:
    """Return the index of the server's last log entry."""
    return int(connection.get("agent/self")["Stats"]["raft"]["last_log_index"])


def measure(server: TimedAgent, token_file: Path, archive: bytes) -> float:
    """Restore the snapshot, replace the secrets, and print the results. Return the seconds of the longest turn."""
    old = Connection(server.host, None, wait_for(lambda: token_file.read_text().strip(), "the management token"))
    old.send("PUT", "/v1/snapshot", archive)
    time.sleep(5)  # the leader's duties start again
    secret, first_index = str(uuid4()), last_index(old)
    new = Connection(server.host, None, secret)
    server.read_longest_turn()
    started, cpu_before = time.monotonic(), server.cpu_seconds()
    status = old.put("operator/secrets", {"SecretID": secret})
    while status["Phase"]:
        time.sleep(1)
        status = new.get("operator/secrets")
    seconds, cpu_seconds = time.monotonic() - started, server.cpu_seconds() - cpu_before
    turn, stacks = server.read_longest_turn()
    print_header("agents", "time (s)", "CPU time (s)", "log entries", "longest turn (ms)")
    entries = last_index(new) - first_index
    print_row(f"{status['Agents']:,}", f"{seconds:.0f}", f"{cpu_seconds:.1f}", f"{entries:,}", f"{turn * 1000:.0f}")
    print(stacks, end="")
    return turn


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--agents", type=int, default=5000)
    parser.add_argument("--stacks", action="store_true", help="print the most frequent stacks of the longest turn")
    options = parser.parse_args(arguments)
    archive = snapshot_with(options.agents - 1)
    with tempfile.TemporaryDirectory() as directory:
        settings = {"node_name": "server", "bind_addr": address(1), "server": True, "secure": True}
        server = TimedAgent(Path(directory), settings, options.stacks)
        try:
            turn = measure(server, Path(directory, "server", "management.token"), archive)
        finally:
            server.kill()
    return ABOVE_LIMIT if turn > TURN_SECONDS_MAX else 0


if __name__ == "__main__":
    sys.exit(main())
