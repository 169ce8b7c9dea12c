"""Agents that join, and that leave, as processes."""

import signal

from tests.real.process import ProcessTestCase


class LeavingTests(ProcessTestCase):
    """One server that leaves."""

    def test_overHTTP(self) -> None:
        """
        C{PUT /v1/agent/leave} gets status 200. The agent leaves the gossip pool, records that in its snapshot, ends
        with status 0, and can be started again.
        """
        process = self.started(performance={"leave_drain_time": "0s"})
        answer = self.ask("PUT", "/v1/agent/leave")
        self.assertEqual((answer.status, answer.body), (200, b""))
        self.assertEqual(process.wait(), 0, process.output)
        self.assertIn("Leaving the LAN gossip pool", process.output)
        self.assertNotIn("Traceback", process.output)
        self.assertIn("leave", (self.data / "serf" / "local.snapshot").read_text().splitlines())
        self.stopped(self.started())

    def test_atSignals(self) -> None:
        """If it is configured, a signal makes the agent leave. A second one stops it at once."""
        for number in (signal.SIGINT, signal.SIGTERM):
            process = self.started(
                leave_on_terminate=True, skip_leave_on_interrupt=False, performance={"leave_drain_time": "10m"}
            )
            process.signal(number)
            process.wait_for("for requests to end")
            process.signal(number)
            self.assertEqual(process.wait(), 0, process.output)
            self.assertNotIn("Traceback", process.output)

    def test_gossipAddressInUse(self) -> None:
        """If the gossip port is in use, the start ends with status 1, and the message names the address."""
        self.started()
        self.data = self.directory / "other"
        process = self.run_agent("-config-file", self.configuration(ports={"server": 8310}))
        self.assertEqual(process.wait(), 1, process.output)
        self.assertIn(f"Failed to start the LAN gossip pool at {self.bind_host}:8301", process.output)
        self.assertNotIn("Traceback", process.output)

    def test_asked(self) -> None:
        """
        A single server lists itself in its members, statistics and coordinates. Joining or force-leaving itself
        succeeds, while an unreachable address or an unknown node gives status 500 with the reason.
        """
        self.started()
        (member,) = self.ask("GET", "/v1/agent/members").json()
        self.assertEqual((member["Name"], member["Port"], member["Status"]), ("one", 8301, 1))
        own = self.ask("GET", "/v1/agent/self").json()
        self.assertEqual({**own["Member"], "Tags": {}}, {**member, "Tags": {}})  # a new leader still changes its tags
        self.assertEqual(own["Stats"]["serf_lan"]["members"], "1")
        self.assertEqual(
            set(own["Stats"]), {"agent", "build", "consul", "raft", "runtime", "serf_lan", "serf_wan", "transports"}
        )
        (found,) = self.ask("GET", "/v1/coordinate/datacenters").json()
        self.assertEqual([one["Node"] for one in found["Coordinates"]], ["one"])
        for path, status, words in (
            (f"join/{self.bind_host}", 200, ""),
            (f"join/{self.bind_host}?wan=1", 200, ""),
            (f"join/{self.bind_host}:1", 500, "connection refused"),
            ("force-leave/one", 200, ""),
            ("force-leave/two", 500, "agent: No node found with name 'two'"),
        ):
            answer = self.ask("PUT", f"/v1/agent/{path}")
            self.assertEqual(answer.status, status, answer.body)
            self.assertIn(words, answer.body.decode())
