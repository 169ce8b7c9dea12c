"""The client's recipes with an agent and the command C{lock} as processes."""

import os
import re
import signal
import sys
from collections.abc import Callable

from tests.client.manual import BEYOND_CONSUL, PAGE
from tests.real.client.agent_case import AgentTestCase, RealConsul
from tests.real.process import Process
from txconsul.client import Blocking, BlockingClient, Lock, NotAcquired, Unsupported

_FOREVER = "echo inside; exec sleep 600"


class BlockingTestCase(AgentTestCase):
    """@ivar client: of the agent."""

    def setUp(self) -> None:
        super().setUp()
        self.client = BlockingClient(self.address, environment={})
        self.addCleanup(self.client.close)


class CommandTests(BlockingTestCase):
    """The client and the command exclude each other, in both directions."""

    def command(self) -> list[str]:
        return [sys.executable, "-m", "txconsul"]

    def run_lock(self, *arguments: str) -> Process:
        return self.run_program(*self.command(), "lock", *arguments, env={"CONSUL_HTTP_ADDR": self.address})

    def compete(self, make: Callable[[float | None], Lock[Blocking]], *options: str) -> None:
        """@param make: gives a lock with this time to wait."""
        with make(None):
            refused = self.run_lock(*options, "-timeout=10ms", "/jobs/", "echo inside")
            self.assertEqual(refused.wait(), 1, refused.output)
            self.assertIn("timeout during lock acquisition", refused.output)
        holder = self.run_lock(*options, "/jobs/", _FOREVER)
        holder.wait_for("inside")
        self.assertRaises(NotAcquired, make(0).__enter__)
        holder.signal(signal.SIGTERM)
        with make(None) as lock:
            self.assertTrue(lock.is_held)
        holder.wait()

    def test_lock(self) -> None:
        """
        The client's lock and the C{lock} command exclude each other: neither gets the lock while the other holds it.
        """
        self.compete(lambda wait: self.client.lock("jobs", wait=wait, like_command=True))

    def test_semaphore(self) -> None:
        """
        With one of a semaphore's two places taken, the client and C{lock -n=2} exclude each other from the second
        place.
        """
        with self.client.semaphore("jobs", 2):
            self.compete(lambda wait: self.client.semaphore("jobs", 2, wait=wait), "-n=2")


class ConsulCommandTests(RealConsul, CommandTests):
    """The same with Consul's agent and command, which uses the library for Go."""

    def command(self) -> list[str]:
        return [os.environ["TXCONSUL_TEST_CONSUL"]]


class PageTests(AgentTestCase):
    """The manual's section about txconsul's own features."""

    def start_agent(self) -> None:
        self.started(kv_events={"enabled": True})

    def test_examples(self) -> None:
        """The section's example prints what its comments say."""
        section = PAGE.read_text().partition(f"\n## {BEYOND_CONSUL}\n")[2].partition("\n## ")[0]
        (code,) = re.findall(r"```python\n(.*?)```", section, re.DOTALL)
        program = self.run_program(sys.executable, "-c", code, env={"CONSUL_HTTP_ADDR": self.address})
        self.assertEqual(program.wait(), 0, program.output)
        self.assertEqual(program.lines, re.findall(r"print\(.*\)  # (.*)", code))


class MissingFeatureTests(RealConsul, BlockingTestCase):
    """Consul has none of txconsul's own features."""

    def test_keys(self) -> None:
        """
        With a Consul agent, key TTLs, scans and key events raise L{Unsupported} with a message that names Consul, and
        no key is written.
        """
        kv = self.client.kv
        for call in (
            lambda: kv.put("a", "1", ttl=5),
            lambda: list(kv.scan("")),
            lambda: next(kv.events("")),
            lambda: next(kv.events("", after=1)),
            lambda: kv.event_position(""),
        ):
            self.assertIn("the agent runs Consul", str(self.assertRaises(Unsupported, call)))
        self.assertEqual(kv.get_all(""), [])

    def test_named_ports(self) -> None:
        """
        With a Consul agent, registering named ports or looking up a service by a port's name raises L{Unsupported}.
        """
        services = self.client.services
        services.register("db", 5432)
        self.comes(lambda: len(services.healthy("db")), 1)
        for call in (
            lambda: services.register("web", ports={"http": 80}),
            services.registered("web", ports={"http": 80}).__enter__,
            lambda: services.healthy("db", port="metrics"),
            lambda: next(services.watch("db", port="metrics")),
        ):
            self.assertIn("named ports need txconsul", str(self.assertRaises(Unsupported, call)))
