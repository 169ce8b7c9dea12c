"""No secret of a secured cluster is in what its agents log or show."""

import json
import tarfile

from tests.cli.invoking import invoke
from tests.real.cluster import PATIENT
from tests.real.process import COMMAND, LISTENING, ProcessTestCase, fetch, until
from tests.real.secured import Secrets, process_arguments
from txconsul.cli import transport

#: What an operator may pass on to others.
PATHS = (
    "agent/self",
    "agent/host",
    "agent/members",
    "agent/metrics",
    "agent/metrics?format=prometheus",
    "invitations",
    "txconsul/diagnosis",
)
KINDS = {
    "invitation",
    "managementtoken",
    "agenttoken",
    "dnstoken",
    "replicationtoken",
    "lankeys",
    "wankeys",
    "privatekey",
}


class SecretsTests(ProcessTestCase):
    """The first server, a client agent, a second server and a second datacenter, with all logs switched on."""

    def setUp(self):
        super().setUp()
        self.hosts, self.processes, self.secrets = {}, {}, Secrets()
        self.output = {}

    def start(self, name, *flags, **env):
        host = self.hosts[name] = self.own_address()[0]
        sink = {"type": "file", "path": str(self.directory / f"{name}.audit"), "rotate_duration": "24h"}
        configuration = {
            "audit": {"enabled": True, "sink": {"file": sink}},
            "telemetry": {"prometheus_retention_time": "1h"},
            **PATIENT,
        }
        (self.directory / f"{name}.json").write_text(json.dumps(configuration))
        own = [f"-config-file={name}.json", f"-node={name}", f"-data-dir={name}", f"-bind={host}", f"-client={host}"]
        self.processes[name] = self.run_agent(*own, "-log-level=trace", *flags, env=env)
        return self.processes[name]

    def variables(self, name):
        token_file = str(self.directory / "one" / "management.token")
        return {"CONSUL_HTTP_ADDR": f"{self.hosts[name]}:8500", "CONSUL_HTTP_TOKEN_FILE": token_file}

    def command(self, *words, at="one"):
        """Run a command with the management token, and return its standard output."""
        outcome = invoke(*words, agent=transport, environment=self.variables(at))
        self.assertEqual(outcome.status, 0, outcome.err)
        self.output[f"errors of command {len(self.output)}"] = outcome.err
        return outcome.out.decode()

    def invite(self, *flags):
        line = self.command("invite", "create", *flags)
        self.secrets.add_invitation(line)
        (self.directory / "invitation").write_text(line)
        return line

    def get(self, name, path):
        return fetch(self.hosts[name], 8500, "GET", f"/v1/{path}", headers={"X-Consul-Token": self.token})

    def wait_until_registered(self, name):
        self.processes[name].wait_for(LISTENING)
        until(
            lambda: name in self.get(name, "catalog/nodes").body.decode().split('"'),
            lambda: self.processes[name].output,
        )
        self.secrets.add_agent(self.directory / name)

    def test_noSecret(self):
        """Invitations, tokens and keys are in no log, response, archive or argument, also after refusals."""
        self.start("one", "-server", "-secure").wait_for(LISTENING)
        self.token = until((self.directory / "one" / "management.token").read_text, lambda: "no token").strip()
        self.wait_until_registered("one")
        debug = self.run_program(
            *COMMAND, "debug", "-duration=10s", "-interval=5s", "-output=debug", env=self.variables("one")
        )
        used = self.invite()
        self.start("web", TXCONSUL_INVITATION=used)
        self.wait_until_registered("web")
        self.assertEqual(self.start("refused", TXCONSUL_INVITATION=used).wait(), 1)
        self.assertEqual(self.start("cut", TXCONSUL_INVITATION=used[:-4]).wait(), 1)
        # The second server comes last: with it, a busy machine can cause an election.
        for name, role, flags in [("far", "-new-datacenter=dc2", ["-datacenter=dc2"]), ("two", "-server", [])]:
            self.invite(role)
            self.start(name, "-server", "-invitation-file=invitation", *flags)
            self.wait_until_registered(name)
        agents = ("one", "web", "two", "far")
        for name in agents:
            self.command("reload", at=name)
            for path in PATHS:
                response = self.get(name, path)
                self.assertEqual(response.status, 200, (name, path, response.body))
                self.output[f"{path} of {name}"] = response.body.decode()
        self.read_archive(debug)
        tokens = [token["SecretID"] for token in self.get("one", "acl/tokens").json()]
        self.secrets |= {secret: "token" for secret in tokens if secret not in (*self.secrets, "anonymous")}
        self.output["env"] = self.command("env", "-management", f"-data-dir={self.directory / 'one'}")
        self.output |= process_arguments()
        for name in agents:
            self.processes[name].kill()
            self.secrets.add_agent(self.directory / name)
            self.output[f"audit log of {name}"] = (self.directory / f"{name}.audit").read_text()
        self.output |= {f"log of {name}": process.output for name, process in self.processes.items()}
        self.assertIn("/v1/invitation", self.output["audit log of one"])
        self.assertLessEqual(KINDS, set(self.secrets.values()))
        self.assertEqual(self.secrets.found_in(self.output), [])

    def read_archive(self, debug):
        self.assertEqual(debug.wait(), 0, debug.output)
        with tarfile.open(self.directory / "debug.tar.gz") as archive:
            for member in filter(tarfile.TarInfo.isfile, archive):
                self.output[member.name] = archive.extractfile(member).read().decode(errors="replace")
