"""Nomad registers its jobs in an agent of ours, and logs in with their identities."""

import json
import shutil
import signal
import subprocess
import sys
from typing import Any
from unittest import SkipTest

from tests import long_search
from tests.real.process import DEADLINE_SECONDS, ProcessTestCase, environment, fetch

#: What the operator uses, and what Nomad's own agent has.
SECRET, NOMAD_SECRET = "11111111-2222-3333-4444-555555555555", "22222222-2222-3333-4444-555555555555"
#: What Nomad's documentation asks for.
RULES = 'agent_prefix "" { policy = "read" } node_prefix "" { policy = "read" } service_prefix "" { policy = "write" }'
#: Of Nomad's HTTP API, of our agent's, and of the job. Each has an address of its own.
NOMAD_PORT, PORT, JOB_PORT = 4646, 8500, 8000
TEMPLATE = """colour={{ key "colour" }}{{ range service "http.nomad" }} nomad={{ .Address }}:{{ .Port }}{{ end }}"""

JOB = """
job "site" {
  group "g" {
    service {
      name    = "site"
      address = "HOST"
      port    = "8000"
      tags    = ["TAG"]
      check {
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "30s"
      }
      check {
        type     = "tcp"
        interval = "1s"
        timeout  = "30s"
      }
      check {
        type     = "script"
        task     = "server"
        command  = "/bin/echo"
        args     = ["beat"]
        interval = "1s"
        timeout  = "30s"
      }
    }
    task "server" {
      driver = "raw_exec"
      consul {}
      config {
        command = "PYTHON"
        args    = ["-m", "http.server", "--bind", "HOST", "--directory", "local", "8000"]
      }
      template {
        data        = <<EOF
TEMPLATE
EOF
        destination = "local/index.html"
        change_mode = "noop"
        wait {
          min = "10ms"
          max = "1s"
        }
      }
    }
  }
}
"""


@long_search
class NomadTests(ProcessTestCase):
    """A Nomad that is server and client, beside an agent with access control."""

    def setUp(self) -> None:
        if shutil.which("nomad") is None:
            raise SkipTest("nomad is not installed: script/conda-packages")
        super().setUp()
        self.host, self.nomad_host, self.job_host = (self.own_address()[0] for _ in range(3))
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": SECRET, "agent": SECRET}}
        self.keys: dict[str, Any] = {"acl": acl, "addresses": {"http": f"{self.host} unix://{self.socket_path}"}}
        self.agent = self.started(**self.keys)
        self.send("acl/policy", {"Name": "nomad", "Rules": RULES})
        self.send("acl/token", {"SecretID": NOMAD_SECRET, "Policies": [{"Name": "nomad"}]})
        env = {"TMPDIR": str(self.directory)}
        self.nomad = self.run_program("nomad", "agent", "-dev", "-config", self.nomad_configuration(), env=env)
        self.addCleanup(self.end_jobs)

    def nomad_configuration(self) -> str:
        """Write it. @return: the file's path."""
        here, identity = self.nomad_host, {"aud": ["consul.io"], "ttl": "1h"}
        consul = {"address": f"{self.host}:{PORT}", "token": NOMAD_SECRET}
        options = {
            "driver.allowlist": "raw_exec",
            # The others look for metadata at fixed addresses outside of this machine.
            "fingerprint.allowlist": "arch,consul,cpu,host,memory,network,nomad,signal,storage",
        }
        path = self.directory / "nomad.json"
        configuration = {
            "bind_addr": here,
            "advertise": {"http": here, "rpc": here, "serf": here},
            "disable_update_check": True,
            "client": {"network_interface": "lo", "options": options},
            "consul": {**consul, "service_identity": identity, "task_identity": identity},
        }
        path.write_text(json.dumps(configuration))
        return str(path)

    def end_jobs(self) -> None:
        """Stop Nomad, which then ends its jobs."""
        self.nomad.signal(signal.SIGINT)
        self.nomad.wait()

    def run_nomad(self, *arguments: str) -> None:
        """Run a command of Nomad."""
        env = environment(
            NOMAD_ADDR=f"http://{self.nomad_host}:{NOMAD_PORT}",
            CONSUL_HTTP_ADDR=f"{self.host}:{PORT}",
            CONSUL_HTTP_TOKEN=SECRET,
        )
        done = subprocess.run(("nomad", *arguments), env=env, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def run_job(self, tag: str) -> None:
        """Start the job, or change its tag."""
        text = JOB.replace("TEMPLATE", TEMPLATE).replace("HOST", self.job_host).replace("TAG", tag)
        file = self.directory / "site.hcl"
        file.write_text(text.replace("PYTHON", sys.executable))
        self.run_nomad("job", "run", "-detach", str(file))

    def get(self, path: str) -> Any:
        """Read something as the operator."""
        return self.ask("GET", f"/v1/{path}", headers={"X-Consul-Token": SECRET}).json()

    def send(self, path: str, body: Any) -> None:
        """Write something as the operator."""
        text = body if isinstance(body, str) else json.dumps(body)
        answer = self.ask("PUT", f"/v1/{path}", text, headers={"X-Consul-Token": SECRET})
        self.assertEqual(answer.status, 200, answer.body)

    def checks(self, service: str) -> list[tuple[str, str]]:
        """The types and states of a service's checks."""
        return sorted((check["Type"], check["Status"]) for check in self.get(f"health/checks/{service}"))

    def logins(self) -> list[str]:
        """What the tokens are for that Nomad got for its jobs."""
        return sorted(token["Description"] for token in self.get("acl/tokens") if token.get("AuthMethod"))

    def page(self) -> str:
        """What the job's task serves: the rendered template."""
        return fetch(self.job_host, JOB_PORT, "GET", "/").body.decode().strip()

    def test_job(self) -> None:
        """A job's services, checks and templates follow their changes, also when our agent was killed meanwhile."""
        place = f"{self.nomad_host}:{NOMAD_PORT}"
        self.comes(lambda: fetch(self.nomad_host, NOMAD_PORT, "GET", "/v1/agent/health").status, 200)
        self.run_nomad("setup", "consul", "-y", "-jwks-url", f"http://{place}/.well-known/jwks.json")
        self.send("kv/colour", "blue")
        self.run_job("one")
        all_pass = [(type, "passing") for type in ("http", "tcp", "ttl")]
        self.comes(lambda: self.checks("site"), all_pass)
        self.comes(self.page, f"colour=blue nomad={place}")
        requested = 'token created via login: {"requested_by":"%s"}'
        self.assertEqual(self.logins(), [requested % "nomad_service_site", requested % "nomad_task_server"])

        self.agent.kill()
        self.agent = self.started(**self.keys)
        self.send("kv/colour", "green")
        self.comes(self.page, f"colour=green nomad={place}")
        self.run_job("two")
        self.comes(lambda: self.get("catalog/service/site")[0]["ServiceTags"], ["two"])
        self.comes(lambda: self.checks("site"), all_pass)

        self.run_nomad("job", "stop", "-detach", "site")
        self.comes(lambda: sorted(self.get("catalog/services")), ["consul", "nomad", "nomad-client"])
        self.comes(lambda: len(self.logins()), 0)
