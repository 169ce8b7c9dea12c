"""A Twisted program is stopped while it is registered, and holds a lock or waits for one."""

import signal
import sys

from tests.real.client.agent_case import AgentTestCase
from tests.real.process import TWISTD, until

#: The shutdown trigger waits until the test has made the file C{go}.
MAIN = """
import os
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater, react
from txconsul.client import Client

async def main(reactor):
    async def finish(lock):
        while not os.path.exists("go"):
            await deferLater(reactor, 0.02)
        print("finished", lock.is_held)

    async def lead(lock):
        reactor.addSystemEventTrigger("before", "shutdown", lambda: Deferred.fromCoroutine(finish(lock)))
        print("leads")
        await Deferred()

    try:
        async with Client() as client, client.services.registered("shop", os.getpid() % 60000 + 1, drain=0):
            await client.election("leader").run(lead)
    finally:
        print("cut short")
"""
UNDER_TWISTD = """
from twisted.application.service import Application
from twisted.internet import reactor

application = Application("shop")
reactor.callWhenRunning(lambda: Deferred.fromCoroutine(main(reactor)))
"""
#: The reactor stops, while a loop of asyncio holds a registration.
BESIDE_ASYNCIO = """
import asyncio
from twisted.internet import reactor
from txconsul.client import Client

async def main():
    async with Client() as client, client.services.registered("shop", 80, drain=0):
        reactor.callWhenRunning(reactor.stop)
        await asyncio.to_thread(reactor.run, installSignalHandlers=False)
        print(len(await client.services.healthy("shop")))

asyncio.run(main())
"""


class StopTests(AgentTestCase):
    def start_agent(self):
        self.agent = self.started()

    def start(self, *command):
        command = command or (sys.executable, "-c", f"{MAIN}\nreact(main)")
        return self.run_program(*command, env={"CONSUL_HTTP_ADDR": self.address})

    def wait_for_counts(self, instances, sessions):
        def counts():
            return [len(self.ask("GET", path).json()) for path in ("/v1/agent/services", "/v1/session/list")]

        until(lambda: counts() == [instances, sessions], lambda: f"instances and sessions: {counts()}")

    def stop_leader(self, leader):
        """Check that the instance ends first, and that the lock is free without a delay after the program's end."""
        leader.signal(signal.SIGTERM)
        self.wait_for_counts(instances=0, sessions=1)
        (self.directory / "go").touch()
        leader.wait()
        self.assertEqual(self.ask("GET", "/v1/session/list").json(), [])
        session = self.ask("PUT", "/v1/session/create").json()["ID"]
        self.assertTrue(self.ask("PUT", f"/v1/kv/leader?acquire={session}").json())

    def test_react(self):
        """A leader keeps its lock in its shutdown trigger. It and a candidate leave nothing, and print no error."""
        (leader := self.start()).wait_for("leads")
        candidate = self.start()
        self.wait_for_counts(instances=2, sessions=2)
        candidate.signal(signal.SIGINT)
        self.assertEqual((candidate.wait(), candidate.lines), (0, []))
        self.stop_leader(leader)
        self.assertEqual((leader.wait(), leader.lines), (0, ["leads", "finished True"]))

    def test_secondSignal(self):
        """A second Ctrl-C while the program stops prints no error."""
        (leader := self.start()).wait_for("leads")
        leader.signal(signal.SIGINT)
        self.wait_for_counts(instances=0, sessions=1)
        leader.signal(signal.SIGINT)
        self.stop_leader(leader)
        self.assertEqual((leader.wait(), leader.lines), (0, ["leads", "finished True"]))

    def test_twistd(self):
        """A lock is also released under twistd, which ends its process with the signal."""
        (self.directory / "shop.tac").write_text(MAIN + UNDER_TWISTD)
        (leader := self.start(*TWISTD, "-n", "-y", "shop.tac")).wait_for("leads")
        self.stop_leader(leader)
        self.assertIn("finished True", leader.output)

    def test_hangingAgent(self):
        """A program whose agent hangs exits, and says what it has left."""
        code = f"{MAIN}\nfrom txconsul.client import blocks, registration\n"
        code += "blocks.STOP_SECONDS = registration.STOP_SECONDS = 0.1\nreact(main)"
        (leader := self.start(sys.executable, "-c", code)).wait_for("leads")
        (self.directory / "go").touch()
        self.agent.signal(signal.SIGSTOP)
        leader.signal(signal.SIGTERM)
        self.assertEqual(leader.wait(), 0)
        self.assertEqual(["is left to expire" in line for line in leader.lines[2:]], [True, True], leader.output)

    def test_otherLoop(self):
        """A registration of asyncio stays when a reactor in another thread stops."""
        program = self.start(sys.executable, "-c", BESIDE_ASYNCIO)
        self.assertEqual((program.wait(), program.lines), (0, ["1"]))
