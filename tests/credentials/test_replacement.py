"""
Each credential is replaced in each way, with and without a reload afterwards, and the old one is then deleted at once.
All users of the credential are at work meanwhile. A deletion ends the queries that still wait with the old token, so
some tests delete it only after the time in which its use must end.
"""

import re

from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT, long_search, slow
from tests.credentials.sites import NEW, OLD, Site
from tests.credentials.tables import CREDENTIALS, RESTARTS

#: The longest time between two runs of anti-entropy, with a margin.
SYNC_SECONDS = 130
#: The ways in which the old and the new token come from the same place.
DIRECT_WAYS = ("file", "command", "api")
REFUSAL = re.compile("ACL not found|Permission denied|blocked by ACLs", re.IGNORECASE)


@slow
class ReplacementTests(SynchronousTestCase):
    """@ivar faults: what has gone wrong, as sentences."""

    def begin(self, name, way, users):
        """Start the agent and the users with the old token."""
        self.site = site = Site(self, is_secondary=name == "replication", other_tokens=CREDENTIALS[name].other_tokens)
        self.users, self.faults = [user(site) for user in users], []
        site.agent.configuration["services"] = site.services
        if name == "agent_recovery":  # the servers do not know such a token
            self.delete(OLD)
            self.delete(NEW)
        way.configure(site)
        site.start_agent()
        way.begin(site)
        for user in self.users:
            user.start()
        site.cluster.advance(10)
        self.run_round(1, "before the replacement")
        self.assertIn(OLD, dict(site.calls))
        site.log.clear()

    def delete(self, secret):
        self.site.write(f"acl/token/{self.site.accessors[secret]}", method="DELETE")

    def send_requests(self):
        for user in self.users:
            user.request()

    def run_round(self, number, when):
        """Change the data of each user, and note those that miss the change."""
        for user in self.users:
            user.change(number)
            user.request()
            try:
                self.site.cluster.until(lambda user=user: user.has(number), user.seconds)
            except TimeoutError:
                self.faults.append(f"{type(user).__name__} misses a change {when}")

    def take(self, step):
        """Take a step, and check its warning."""
        site, logged = self.site, len(self.site.log)
        response, site.secret = step.run(site), step.in_use
        warning = response.headers.get("x-consul-warning", "") if response else ""
        if step.warning:
            self.assertIn(step.warning, warning)
            self.assertIn(step.warning, "\n".join(site.log[logged:]))
        else:
            self.assertEqual(warning, "")

    def replace(self, name, way, reloads=False, waits=False):
        self.begin(name, way, CREDENTIALS[name].users)
        site, (*first_steps, last_step) = self.site, [*way.steps, *(way.afterwards if reloads else ())]
        for step in first_steps:
            self.take(step)
            self.send_requests()
        self.take(last_step)
        deadline = site.cluster.clock.now + CREDENTIALS[name].seconds
        site.cluster.clock.callLater(CREDENTIALS[name].seconds, site.forget_finished_calls)
        if waits:
            site.cluster.advance(CREDENTIALS[name].seconds)
        if name != "agent_recovery":
            self.delete(OLD)
        self.send_requests()
        self.run_round(2, "after the deletion")
        site.cluster.advance(max(0, deadline + SYNC_SECONDS - site.cluster.clock.now))
        self.run_round(3, "minutes later")
        self.faults += [f"{type(user).__name__} fails: {text}" for user in self.users for text in user.failures]
        self.faults += [
            f"the log has: {line}" for line in site.log if REFUSAL.search(line) or OLD in line or NEW in line
        ]
        if name != "agent_recovery":  # its user tries the old token on purpose
            self.faults += [f"{method} is called with the old token" for method in sorted(site.methods_with(OLD))]
        if self.faults:
            self.fail("\n- ".join(["", *self.faults]))


def _is_in_sample(name, way, reloads=False, waits=False):
    """
    Return whether each run has a test. The kinds of C{acl.tokens} differ in their users, but share the code of their
    ways. So one kind tries all ways with reloads, and the one with the most users tries them without.
    """
    if name == "agent" or len(CREDENTIALS[name].ways) < len(CREDENTIALS["agent"].ways):
        return True
    return not reloads and (name == "default" or way.name in DIRECT_WAYS)


def _add_test(name, way, **variant):
    """Add a test with these arguments of C{replace}."""

    def test(self):
        self.replace(name, way, **variant)

    test.__name__ = "_".join(["test", name, way.name, *variant])
    test.__doc__ = f"No user of the {name} token fails or keeps the old one."
    setattr(ReplacementTests, test.__name__, test if _is_in_sample(name, way, **variant) else long_search(test))


for _name, _credential in CREDENTIALS.items():
    for _way in _credential.ways:
        _add_test(_name, _way)
        _add_test(_name, _way, reloads=True)
        if _way.name in DIRECT_WAYS:
            _add_test(_name, _way, waits=True)


def page(name):
    """Return a page of the manual as one line."""
    return " ".join((ROOT / "docs" / name).read_text().split())


class ManualTests(SynchronousTestCase):
    def test_restarts(self):
        """The manual says so for each pair that needs a restart."""
        self.assertEqual([pair for pair, (name, sentence) in RESTARTS.items() if sentence not in page(name)], [])

    def test_allKinds(self):
        """The tables have each kind of C{acl.tokens}."""
        kinds = set(re.findall(r"\| `acl\.tokens\.(\w+)`†? \|", page("configuration.md")))
        self.assertIn("default", kinds)
        self.assertEqual(kinds - CREDENTIALS.keys() - {name for name, _ in RESTARTS}, set())
