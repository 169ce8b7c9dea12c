"""A reload names the changed settings that need a restart."""

import json
from pathlib import Path

from msgspec.structs import replace
from twisted.logger import capturedLogs, formatEvent

import tests
from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.cluster.problems import ACL, ProblemsTestCase
from tests.agent.configuring import ConfigurationTestCase
from tests.agent.stored.restarting import RestartingTestCase
from tests.cli.invoking import invoke
from txconsul.agent.lifecycle.unapplied_settings import unapplied_settings
from txconsul.configuration.schema import SETTINGS
from txconsul.errors import ConfigurationError


class ComparisonTests(ConfigurationTestCase):
    def test_examples(self):
        """
        L{unapplied_settings} names the changed settings that need a restart, by their current keys. Reloadable
        settings, defaults that are spelled out and equivalent older keys are not named.
        """
        automatic = "auto_encrypt { tls = true } ports { grpc_tls = 8503 }"
        for before, now, keys in (
            ("", 'log_level = "warn" service { name = "web" } acl { tokens { agent = "a" } }', ""),
            ("", 'acl { enabled = false } max_query_time = "10m" retry_join = [] advertise_addr_ipv6 = ""', ""),
            ("", 'license_path = "without effect"', ""),
            ("ui = true", "ui_config { enabled = true }", ""),
            ("", "ui = true", "ui_config.enabled"),
            ("", 'datacenter = "dc2" ports { http = 1 }', "datacenter ports.http"),
            ("", "leave_on_terminate = false", "leave_on_terminate"),
            ("", 'transports { lan = "a x=1" }', "transports.lan"),
            ("", 'acl { tokens { initial_management = "a" } }', "acl.tokens.initial_management"),
            ("server = true", "server = true bootstrap_expect = 1", "bootstrap_expect"),
            ('invitation_file = "a"', 'invitation_file = "b"', ""),
            (automatic, automatic + " tls { grpc { use_auto_cert = true } }", "tls.grpc.use_auto_cert"),
        ):
            one, other = self.load(hcl=before), self.load(hcl=now)
            self.assertEqual(" ".join(unapplied_settings(one, other)), keys, now)
            self.assertEqual(" ".join(unapplied_settings(other, one)), keys, now)

    def test_received(self):
        """L{unapplied_settings} does not name a setting that the servers have sent through C{auto_config}."""
        self.assertEqual(unapplied_settings(self.load(), self.load(received={"primary_datacenter": "dc2"})), ())

    @slow
    def test_samples(self):
        """Each released setting is named if its sample changes the configuration, unless a reload applies it."""

        def resolved(configuration):
            return replace(configuration, raw={}, origins={}, files=(), warnings=())

        def without(values, key):
            name, _, rest = key.partition(".")
            others = {other: value for other, value in values.items() if other != name}
            return others | {name: without(values[name], rest)} if rest else others

        named, wrong = 0, []
        for line in (Path(tests.__file__).parent / "released/names/samples.txt").read_text().splitlines():
            key, _, text = line.partition(" ")
            if key not in SETTINGS or not SETTINGS[key].help or key in ("secure", "invitation_file"):
                continue
            try:
                before, now = self.load(settings=json.dumps(without(json.loads(text), key))), self.load(settings=text)
            except ConfigurationError:  # the sample needs other settings, or they need it
                continue
            is_named = key in unapplied_settings(before, now)
            named += is_named
            if resolved(before) != resolved(now) and is_named == SETTINGS[key].reload:
                wrong.append(key)
        self.assertEqual(wrong, [])
        self.assertGreater(named, 150)


@slow
class ReloadTests(ProblemsTestCase):
    def reload(self, agent):
        """Run the command, and return its warning with those of the log."""
        with capturedLogs() as events:
            outcome = invoke("reload", f"-token={self.token}", agent=Connected(agent))
        self.assertEqual((outcome.status, outcome.out), (0, b"Configuration reload triggered\n"))
        self.cluster.advance(8)
        return outcome.err.splitlines() + [line for line in map(formatEvent, events) if "restart" in line]

    def test_named(self):
        """
        After a reload with changed settings that need a restart, C{txconsul reload}, the log and the doctor at any
        agent name those settings. The warnings end when the settings are changed back.
        """
        self.make(acl=ACL)
        self.start()
        text = "changed settings need a restart of the agent: alt_domain, max_query_time"
        for agent in (self.server, self.client):
            agent.configuration |= {"alt_domain": "s3cret", "max_query_time": "9m"}
            agent.agent.hang_up(None)
            self.cluster.advance(8)
            for asked in (self.server, self.client):
                finding = self.assertFinds("unapplied-settings", "Changed: alt_domain, max_query_time.", asked)
                self.assertEqual(finding["Nodes"], [agent.name])
            self.assertEqual(self.reload(agent), [f"Warning: these {text}", f"These {text}"])
            del agent.configuration["alt_domain"], agent.configuration["max_query_time"]
            self.assertEqual(self.reload(agent), [])
            self.assertHealthyAfter(0)

    def test_dnsKeepsDatacenter(self):
        """DNS does not use a changed datacenter before the restart."""
        self.make()
        self.start()
        self.client.configuration["datacenter"] = "other"
        self.assertIn("datacenter", self.reload(self.client)[0])
        self.assertEqual(RestartingTestCase.resolve(self, "consul.service"), [self.server.address])

    def test_secured(self):
        """
        A reload of an unchanged secured agent warns of nothing. The log says once that C{ports.grpc_tls} stays closed,
        and no longer does so after the client agent restarts with C{use_auto_cert}.
        """
        self.make(secure=True, ports={"grpc_tls": 8503})
        with capturedLogs() as events:
            self.start()
        (line,) = [line for line in map(formatEvent, events) if "ports.grpc_tls stays closed" in line]
        self.assertIn("set tls.grpc.use_auto_cert = true", line)
        self.token = self.cluster.management_token
        self.assertEqual(self.reload(self.server) + self.reload(self.client), [])
        self.client.stop()
        self.cluster.advance(10)
        self.client.configuration["tls"] = {"grpc": {"use_auto_cert": True}}
        with capturedLogs() as events:
            self.client.start()
            self.cluster.advance(10)
        self.assertEqual([line for line in map(formatEvent, events) if "stays closed" in line], [])
        self.assertEqual(self.reload(self.client), [])
