"""OpenTofu keeps its state, and the lock of it, in our key-value store. Terraform reads the same state."""

import json
import re
import shutil
import signal
from random import Random
from typing import Any

from tests import long_search
from tests.interop.discovering import DiscoveryTestCase, needs
from tests.real.cluster import HTTP_PORT, PATIENT, Cluster
from tests.real.process import Process, ProcessTestCase

#: In the state twice, as input and output. A key has at most 512 KiB, so OpenTofu divides this state into two.
TEXT_BYTES = 300_000
MANAGEMENT = "aaaaaaaa-0000-0000-0000-000000000001"
OPERATOR = "aaaaaaaa-0000-0000-0000-000000000002"
READER = "aaaaaaaa-0000-0000-0000-000000000003"


class Project:
    """A configuration in a test's directory. Its resource is not complete before there is a file C{finish}."""

    def __init__(self, test: ProcessTestCase) -> None:
        self.test = test
        self.set_text("")
        create = {"local-exec": {"command": "until [ -e finish ]; do sleep 0.2; done"}}
        resource = {"input": '${file("text")}', "provisioner": create}
        self._write("main.tf.json", {"resource": {"terraform_data": {"it": resource}}})

    def _write(self, name: str, document: Any) -> None:
        (self.test.directory / name).write_text(json.dumps(document))

    def set_text(self, text: str) -> None:
        """Change what the resource has."""
        (self.test.directory / "text").write_text(text)

    def keep_state(self, http: str, **more: Any) -> None:
        """Configure where the state is. @param http: the address of an agent. @param more: options of the backend."""
        backend = {"address": http, "scheme": "http", "path": "infra/state", **more}
        self._write("backend.tf.json", {"terraform": {"backend": {"consul": backend}}})

    def finish(self) -> None:
        """Let the resource be complete."""
        (self.test.directory / "finish").touch()

    def start(self, *command: str, token: str = "", program: str = "tofu") -> Process:
        """Start a command."""
        env = {
            "CONSUL_HTTP_TOKEN": token,
            "TF_INPUT": "0",
            "TF_CLI_CONFIG_FILE": "/dev/null",
            "CHECKPOINT_DISABLE": "1",
        }
        plain = () if command[0] == "workspace" else ("-no-color",)
        return self.test.run_program(program, command[0], *plain, *command[1:], env=env)

    def run(self, *command: str, status: int = 0, **more: str) -> str:
        """Run a command, which ends with this exit status. @return: its output on one line."""
        process = self.start(*command, **more)
        self.test.assertEqual(process.wait(), status, process.output)
        return " ".join(process.output.split())

    def apply(self, status: int = 0, **more: str) -> str:
        """Create or change the resource."""
        return self.run("apply", "-auto-approve", status=status, **more)

    def start_slow_apply(self) -> Process:
        """Start to create the resource, and wait until its program runs."""
        process = self.start("apply", "-auto-approve")
        self.test.addCleanup(self.finish)
        process.wait_for("Executing")
        return process


@long_search
class StateTests(DiscoveryTestCase):
    """One agent, with access control."""

    def setUp(self) -> None:
        needs("tofu")
        super().setUp()
        self.project = Project(self)
        for token, rules in {
            OPERATOR: 'key_prefix "infra/" { policy = "write" } session_prefix "" { policy = "write" }',
            READER: 'key_prefix "infra/" { policy = "read" } session_prefix "" { policy = "write" }',
        }.items():
            self.api("PUT", f"/v1/acl/policy?token={MANAGEMENT}", {"Name": token, "Rules": rules})
            self.api("PUT", f"/v1/acl/token?token={MANAGEMENT}", {"SecretID": token, "Policies": [{"Name": token}]})

    def more_configuration(self) -> dict[str, Any]:
        """Requests need a token."""
        tokens = {"initial_management": MANAGEMENT}
        return {"acl": {"enabled": True, "default_policy": "deny", "tokens": tokens}}

    def keys(self) -> list[str]:
        """All keys, without the hashes in them."""
        found = self.api("GET", f"/v1/kv/?keys&token={MANAGEMENT}")
        return [re.sub("[0-9a-f]{32}", "HASH", key) for key in found]

    def test_state(self) -> None:
        """A large local state moves into the store. OpenTofu and Terraform find it there, also compressed."""
        self.project.finish()
        self.project.set_text(Random(1).randbytes(TEXT_BYTES // 2).hex())
        self.project.run("init")
        self.project.apply()
        self.project.keep_state(self.http)
        self.project.run("init", "-migrate-state", "-force-copy", token=OPERATOR)
        parts = ["infra/state", "infra/state/tfstate.HASH/0", "infra/state/tfstate.HASH/1"]
        self.assertEqual(self.keys(), parts)
        self.assertIn("No changes", self.project.run("plan", token=OPERATOR))
        self.project.keep_state(self.http, gzip=True)
        self.project.run("init", "-reconfigure", token=OPERATOR)
        self.project.set_text("short")
        self.assertIn("1 changed", self.project.apply(token=OPERATOR))
        self.assertEqual(self.keys(), parts[:1])
        if shutil.which("terraform"):
            self.project.run("init", "-reconfigure", token=OPERATOR, program="terraform")
            self.assertIn("No changes", self.project.run("plan", token=OPERATOR, program="terraform"))

    def test_permissions(self) -> None:
        """A token that may only read gets an error with the missing permission. Each workspace has a state."""
        self.project.finish()
        self.project.keep_state(self.http)
        self.project.run("init", token=OPERATOR)
        self.project.run("workspace", "new", "blue", token=OPERATOR)
        refusal = self.project.apply(1, token=READER)
        self.assertIn("lacks permission 'key:write' on \"infra/state-env:blue/.lock\"", refusal)
        self.assertIn("1 added", self.project.apply(token=OPERATOR))
        self.assertIn("default * blue", self.project.run("workspace", "list", token=READER))
        self.assertEqual(self.keys(), ["infra/state-env:blue"])


@long_search
class LockTests(ProcessTestCase):
    """Three servers."""

    def setUp(self) -> None:
        needs("tofu")
        super().setUp()
        self.cluster = Cluster(self.directory, **PATIENT)
        self.addCleanup(self.cluster.stop)
        self.cluster.start()
        self.cluster.wait()
        self.project = Project(self)

    def test_lock(self) -> None:
        """
        A second C{apply} cannot get the state lock while the first runs, even after our leader is killed. Once the
        first is killed, C{force-unlock} lets another succeed.
        """
        leader = self.cluster.wait_for_leader()
        follower = next(server for server in self.cluster.servers if server is not leader)
        self.project.keep_state(f"{follower.host}:{HTTP_PORT}")
        self.project.run("init")
        first = self.project.start_slow_apply()
        self.assertIn("Error acquiring the state lock", self.project.apply(1))
        leader.kill()
        self.cluster.wait()
        refusal = self.project.apply(1)
        self.assertIn("Operation: OperationTypeApply", refusal)
        first.signal(signal.SIGKILL)
        self.project.finish()
        lock = re.search("ID: ([-0-9a-f]{36})", refusal)
        assert lock is not None
        self.project.run("force-unlock", "-force", lock[1])
        self.comes(lambda: self.project.start("apply", "-auto-approve").wait(), 0)  # after the lock delay of 5 s
