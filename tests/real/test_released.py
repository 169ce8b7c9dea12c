"""
Data directories of former releases, each with what its release answered.

Write another one when a release stores something new:

    python -m tests.real.test_released TXCONSUL ARCHIVE

C{TXCONSUL} is the program of that release, and C{ARCHIVE} a new file in C{tests/real/released}.
"""

from __future__ import annotations

import json
import shutil
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from tests.real.process import Answer, Process, ProcessTestCase, environment, fetch, own_address, until

ARCHIVES = Path(__file__).parent / "released"
SETTINGS = {"kv_events": {"enabled": True, "max_age": "876000h"}}
#: What is asked of both releases.
QUESTIONS = (
    "kv/?recurse",
    "txconsul/kv?values",
    "txconsul/kv/events?from=1",
    "catalog/nodes?filter=Node==far",
    "health/service/web",
    "session/list",
    "query",
    "config/service-resolver",
    "connect/intentions",
    "connect/ca/roots",
    "peering/west",
)
_WEB = {
    "Service": "web",
    "Ports": [{"Name": "http", "Port": 80, "Default": True}, {"Name": "admin", "Port": 81}],
    "Tags": ["v1"],
}
#: What the old release stores, once before its snapshot and once after.
WRITES: tuple[tuple[str, str, Any], ...] = (
    ("PUT", "kv/{}/plain?flags=7", "value"),
    ("PUT", "kv/{}/gone", "value"),
    ("DELETE", "kv/{}/gone", None),
    ("PUT", "txconsul/kv/{}/expiring?ttl=876000h", "value"),
    ("PUT", "catalog/register", {"Node": "far", "Address": "192.0.2.1", "Service": {**_WEB, "ID": "{}"}}),
    ("PUT", "session/create", {"Node": "far", "Name": "{}", "NodeChecks": []}),
    ("POST", "query", {"Name": "{}", "Service": {"Service": "web"}}),
    ("PUT", "config", {"Kind": "service-resolver", "Name": "{}", "ConnectTimeout": "3s"}),
    ("PUT", "connect/intentions/exact?source={}&destination=web", {"Action": "deny"}),
    ("POST", "peering/token", {"PeerName": "west"}),
)


def read(answer: Answer) -> list[Any]:
    """The lines of an answer; only events have more than one."""
    return [json.loads(line) for line in answer.body.splitlines()]


class ReleasedTests(ProcessTestCase):
    """Today's program and old data."""

    def test_everythingIsThere(self) -> None:
        """All answers are those of the old release."""
        archives = sorted(ARCHIVES.iterdir())
        self.assertTrue(archives)
        for archive in archives:
            shutil.rmtree(self.data, ignore_errors=True)
            with tarfile.open(archive) as packed:
                packed.extraction_filter = getattr(tarfile, "data_filter", None)  # since Python 3.11.4
                packed.extractall(self.data)
            process = self.started(**SETTINGS)
            for question, answer in json.loads((self.data / "answers.json").read_text()).items():
                self.assertEqual(read(self.ask("GET", f"/v1/{question}")), answer, f"{archive.name}: {question}")
            self.stopped(process)


def write(program: str, archive: str) -> None:
    """Run a release, let it store everything, kill it, and pack its data directory."""
    host, port = own_address()
    more = {"ports": {"http": port, "dns": -1, "grpc_tls": 8503}, "raft_snapshot_threshold": 10}
    own = {"server": True, "bootstrap_expect": 1, "node_name": "one", "bind_addr": host, "client_addr": host}

    def ask(method: str, path: str, body: Any = None) -> Answer:
        text = body if body is None or isinstance(body, str) else json.dumps(body)
        answer = fetch(host, port, method, f"/v1/{path}", text)
        if answer.status != 200:
            raise ValueError(f"{path}: {answer}")
        return answer

    with tempfile.TemporaryDirectory() as directory:
        data = Path(directory, "data")
        file = Path(directory, "agent.json")
        file.write_text(json.dumps({**own, **more, **SETTINGS, "data_dir": str(data)}))
        process = Process((program, "agent", "-config-file", str(file)), cwd=directory, env=environment(PYTHONPATH=""))
        try:
            until(lambda: ask("GET", "status/leader").json(), lambda: process.output)
            for name in ("old", "new"):
                for method, path, body in WRITES:
                    ask(method, path.format(name), json.loads(json.dumps(body).replace("{}", name)))
                until(lambda: [*data.glob("raft/snapshots/*/SHA256SUMS")], lambda: "there is no snapshot")
            answers = {question: read(ask("GET", question)) for question in QUESTIONS}
        finally:
            process.kill()
        (data / "answers.json").write_text(json.dumps(answers))
        with tarfile.open(archive, "w:gz") as packed:
            packed.add(data, ".")


if __name__ == "__main__":
    write(*sys.argv[1:])
