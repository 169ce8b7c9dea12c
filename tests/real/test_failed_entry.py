"""The manual's steps after a log entry has stopped the servers, with a planted bug."""

import json
import re
import sys

from tests.cli.invoking import invoke
from tests.real.cluster import PATIENT
from tests.real.process import COMMAND, ESTABLISHED, LISTENING, TWIST, ProcessTestCase, fetch, until
from txconsul.cli import transport

#: Makes each write of the key "fatal" fail, with an error that quotes the value.
BUG = """
from txconsul.state.machine import StateMachine
correct = StateMachine.apply_decoded
def planted(self, index, type_, record):
    result = correct(self, index, type_, record)
    if hasattr(record, "dir_ent") and record.dir_ent.key == b"fatal":
        raise KeyError(index, record.dir_ent.value)
    return result
StateMachine.apply_decoded = planted
"""
FAULTY = (sys.executable, "-c", BUG + "import runpy; runpy.run_module('txconsul', run_name='__main__')")
SERVERS = ("s1", "s2", "s3")


class FailedEntryTests(ProcessTestCase):
    def setUp(self):
        super().setUp()
        self.hosts = {name: self.own_address()[0] for name in (*SERVERS, "web")}
        settings = {**PATIENT, "autopilot": {"server_stabilization_time": "1ms"}}
        (self.directory / "common.json").write_text(json.dumps(settings))

    def start(self, program, name, *flags, **env):
        host = self.hosts[name]
        own = ["-config-file=common.json", f"-node={name}", f"-data-dir={name}", f"-bind={host}", f"-client={host}"]
        return self.run_program(*program, "agent", *own, *flags, env=env)

    def found_cluster(self, program):
        process = self.start(program, "s1", "-server", "-secure")
        process.wait_for(LISTENING)
        process.wait_for(ESTABLISHED)
        self.token = until((self.directory / "s1" / "management.token").read_text, lambda: process.output).strip()
        return process

    def invite(self, program, name, *flags):
        return self.start(program, name, *flags, TXCONSUL_INVITATION=self.command("invite", "create", *flags))

    def add_servers(self, program):
        processes = [self.invite(program, name, "-server") for name in SERVERS[1:]]
        self.comes(lambda: self.request("s1", "GET", "operator/raft/configuration").count(b'"Voter":true'), 3)
        return processes

    def command(self, *words):
        variables = {"CONSUL_HTTP_ADDR": f"{self.hosts['s1']}:8500", "CONSUL_HTTP_TOKEN": self.token}
        outcome = invoke(*words, agent=transport, environment=variables)
        self.assertEqual(outcome.status, 0, outcome.err)
        return outcome.out.decode()

    def request(self, name, method, path, body=None):
        return fetch(self.hosts[name], 8500, method, f"/v1/{path}", body, headers={"X-Consul-Token": self.token}).body

    def failed_index(self, process):
        """Check the end of a server that the bug stops, and return the index of the entry."""
        self.assertEqual(process.wait(), 1, process.output)
        self.assertIn("in planted", process.output)
        index = re.search(r"KeyError: \((\d+),", process.output)[1]
        self.assertRegex(process.lines[-1], rf"entry {index} \(KVS\) .* Keep the data directories", process.output)
        self.assertNotIn("hunter2", process.lines[-1])
        return index

    def test_securedCluster(self):
        """
        After a log entry has stopped a server, C{recover -save -before} saves the earlier data, which a new cluster
        restores. A client agent that kept running then reads that data with the old token.
        """
        first = self.found_cluster(FAULTY)
        self.invite(COMMAND, "web")
        servers = dict(zip(SERVERS, [first, *self.add_servers(FAULTY)], strict=True))
        self.comes(lambda: self.request("web", "PUT", "kv/kept", "1").strip(), b"true")

        def stopped_server():
            if stopped := [name for name, process in servers.items() if "Raft stopped" in process.output]:
                return stopped[0]
            headers = {"X-Consul-Token": self.token}
            fetch(self.hosts["s1"], 8500, "PUT", "/v1/kv/fatal", "hunter2", timeout=1, headers=headers)
            return None

        chosen = until(stopped_server, lambda: first.output)
        index = self.failed_index(servers[chosen])
        for name, process in servers.items():
            process.kill()
            (self.directory / name).rename(self.directory / f"{name}.old")

        save = (*FAULTY, "operator", "raft", "recover", f"-data-dir={chosen}.old", "-save=saved.snap")
        self.run_program(*save).wait_for(f"Nothing was saved: .* -before={index}$")
        saving = self.run_program(*save, f"-before={index}")
        self.assertEqual(saving.wait(), 0, saving.output)

        earlier_token = self.token
        self.found_cluster(FAULTY)
        self.command("snapshot", "restore", str(self.directory / "saved.snap"))
        self.token = earlier_token
        self.add_servers(COMMAND)
        self.comes(lambda: json.loads(self.request("web", "GET", "kv/?keys&consistent")), ["kept"])

    def test_recoveringStart(self):
        """
        If a log entry fails at the start after C{recover -alone}, an agent under twist ends with status 1. Its last log
        line names the entry and advises keeping the data, without showing the value.
        """
        process = self.started()
        self.put("fatal", "hunter2")
        self.stopped(process)
        twist = (sys.executable, "-c", BUG + TWIST[2], "txconsul", "--config-file", self.configuration())
        self.assertEqual(invoke("operator", "raft", "recover", f"-data-dir={self.data}", "-alone").status, 0)
        self.failed_index(self.run_program(*twist))
