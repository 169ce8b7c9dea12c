"""What an operator does with the text of a remedy, and what must hold afterwards."""

import json
import re
import shlex
from copy import deepcopy

from tests import ROOT as CHECKOUT

_SETTING = re.compile(r'([a-z_.]+) = (true|false|"\w+")')


def settings_in(text):
    """Return the settings that a text gives as C{key = value}, by their dotted keys."""
    return {key: json.loads(value) for key, value in _SETTING.findall(text)}


def configure(agent, settings):
    """Change an agent's configuration file, by dotted keys."""
    agent.configuration = deepcopy(agent.configuration)
    for key, value in settings.items():
        *blocks, name = key.split(".")
        block = agent.configuration
        for inner in blocks:
            block = block.setdefault(inner, {})
        block[name] = value


def named_section(text):
    """Return the text of the section of the manual that a remedy names."""
    heading, page = re.search(r"'([^']+)' in the manual \((docs/[\w/.-]+)\)", text).groups()
    return (CHECKOUT / page).read_text().partition(f"# {heading}\n")[2].partition("\n#")[0]


class Following:
    """A mixin for a C{FaultTestCase}."""

    def finding(self, agent, problem, seconds=120):
        """Wait until an agent's doctor has a finding of this kind, and return it."""
        found = []

        def is_found():
            found.extend(one for one in self.findings(agent) if one["Problem"] == problem)
            return found or self.cluster.advance(3)

        self.cluster.until(is_found, seconds)
        return found[0]

    def run_commands(self, finding, agent, **values):
        """Run a finding's commands at an agent, with values for their placeholders. Return the last new secret."""
        for command in finding["Commands"]:
            self.assertIn(command, finding["Action"])
            printed = self.command(agent, *[values.get(word, word) for word in shlex.split(command)[1:]])
            if secret := re.search(r"SecretID: +(\S+)", printed):
                values["SECRET_ID"] = secret[1]
        return values.get("SECRET_ID")

    def restart(self, agent, seconds=5):
        self.cluster.result(agent.stop())
        agent.start()
        self.cluster.advance(seconds)

    def acknowledge(self):
        """Write the key that L{assertUnharmed} looks for."""
        self.do(self.cluster.leader(), "PUT", "kv/acknowledged", b"1")

    def assertUnharmed(self, *, is_closed=True):
        """
        Assert that each datacenter is one cluster whose running agents all serve the key of L{acknowledge}.

        @param is_closed: whether they must refuse it to a request without a token.
        """
        running = [agent for agent in self.cluster.agents.values() if agent.is_up]
        leaders = {(one.configuration["datacenter"], self.do(one, "GET", "status/leader")) for one in running}
        self.assertEqual(len(leaders), len(dict(leaders)), leaders)
        for agent in running:
            self.assertEqual(self.do(agent, "GET", "kv/acknowledged?raw&dc=dc1"), 1, agent)
            if is_closed:
                self.assertEqual(agent.ask("GET", "/v1/kv/acknowledged?dc=dc1&stale").status, 403, agent)
