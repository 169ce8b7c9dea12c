"""Durations in bodies, as people and as Consul's clients write them."""

import json
from typing import Any

from tests.api.http.agent.agent_api import AgentTestCase

SECONDS = 1_000_000_000


def _catalog_check(interval: Any) -> dict[str, Any]:
    check = {"Name": "c", "Definition": {"TCP": "10.0.0.1:80", "Interval": interval}}
    return {"Node": "n", "Address": "10.0.0.1", "Check": check}


def _txn_check(interval: Any) -> list[Any]:
    check = {"Node": "n", "CheckID": "c", "Definition": {"IntervalDuration": interval}}
    return [{"Check": {"Verb": "set", "Check": check}}]


class NumberTests(AgentTestCase):
    """A number without a unit."""

    def test_everywhere(self) -> None:
        """A number like 5 is refused with a hint for every duration. Nanoseconds and texts are accepted."""
        for path, body in (
            ("config", lambda value: {"Kind": "service-resolver", "Name": "a", "ConnectTimeout": value}),
            ("config", lambda value: {"Kind": "service-resolver", "Name": "a", "RequestTimeout": value}),
            ("agent/service/register", lambda value: {"Name": "a", "Check": {"TTL": value}}),
            ("agent/check/register", lambda value: {"Name": "c", "TTL": value}),
            ("catalog/register", _catalog_check),
            ("txn", _txn_check),
            ("operator/autopilot/configuration", lambda value: {"LastContactThreshold": value}),
        ):
            for value, status in ((5, 400), (5 * SECONDS, 200), ("5s", 200)):
                answer = self.asking.ask("PUT", f"/v1/{path}", json.dumps(body(value)).encode())
                self.assertEqual(answer.status, status, f"{path} {value} {answer.body!r}")
                if status == 400:
                    self.assertIn(b'write "5s"', answer.body)  # type: ignore[arg-type]

    def test_checkInterval(self) -> None:
        """The interval of an agent's check may be a small number, since it is raised to one second."""
        check = {"Name": "c", "TCP": "127.0.0.1:1", "Interval": 10}
        self.put("check/register", check)
        self.put("service/register", {"Name": "a", "Checks": [check], "Connect": {"SidecarService": {"Check": check}}})
        self.assertEqual(len(self.asking.get("/v1/agent/checks")), 3)
        self.put("check/register", {**check, "Timeout": 5}, 400)

    def test_override(self) -> None:
        """A small number without a unit is refused in the overrides of a discovery chain."""
        answer = self.asking.ask("POST", "/v1/discovery-chain/a", b'{"OverrideConnectTimeout": 5}')
        self.assertEqual(answer.status, 400)
        self.assertIn(b'write "5s"', answer.body)  # type: ignore[arg-type]
