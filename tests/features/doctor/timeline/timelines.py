"""What the tests of the timeline share."""

from datetime import datetime

from tests.agent.cluster.secured import ROOT, LoggingTestCase, ask

FAST = {"raft_multiplier": 1}


def seconds(time):
    """A time of a response, since 1970."""
    return datetime.fromisoformat(time).timestamp()


def titles(timeline, *kinds):
    """Those of the events whose kinds start with one of these, the oldest first."""
    return [event["Title"] for event in reversed(timeline["Events"]) if event["Kind"].startswith(kinds)]


class TimelineTestCase(LoggingTestCase):
    def get(self, path, agent="server1", secret=ROOT):
        """Read a route of txconsul."""
        response = ask(self.cluster[agent], "GET", f"txconsul/{path}", secret=secret)
        self.assertEqual(response.status, 200, response.text)
        return response.json()

    def set_check(self, *statuses, node="n1", service="web", pause=1):
        """Give a check each of these statuses. Without a service, it is one of the node."""
        for status in statuses:
            check = {"CheckID": service or "disk", "Name": "c", "ServiceID": service, "Status": status}
            body = {"Node": node, "Address": "10.9.0.1", "Check": {**check, "Output": f"it is {status}"}}
            body |= {"Service": {"Service": service}} if service else {}
            self.assertEqual(ask(self.cluster.leader(), "PUT", "catalog/register", body).status, 200)
            self.cluster.advance(pause)
