"""An API with access control and its initial state."""

import json
from typing import Any

from tests.api.http.asking import Asking
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES_WITH_ACL
from txconsul.door.token_resolver import StateTokenResolver
from txconsul.language.go.time import pack_time
from txconsul.leader.acl.initialization import ACLInitialization

#: The secret of a token that may do everything.
ROOT = "4a8f2c11-7d3e-4b6a-9c55-0e1f2a3b4c5d"


class Controlled(Asking):
    """See above. @ivar granting: what the endpoints of access control need."""

    def __init__(self, initial: str = ROOT) -> None:
        super().__init__()
        served = self.served
        server, wall = served.context, served.leader.wall
        server.token_resolver = StateTokenResolver(
            served.store, "dc1", "a", wall, default=False, is_leader=lambda: True, caught_up=lambda: True
        )
        self.granting = server.acl
        self.api = APIDispatcher(served.door, self.api.settings, ROUTES_WITH_ACL)
        self.beginning = ACLInitialization(
            served.context,
            initial=initial,
            new_id=served.leader.new_id,
            wall=lambda: pack_time(wall()),
        )
        self.beginning.startService()

    def say(self, method: str, target: str, body: Any = None, token: str = ROOT) -> tuple[int, Any]:
        """Ask with a token. @return: the status, and what was answered: JSON where it is that, or text."""
        data = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
        answer = self.ask(method, target, data, **({"x_consul_token": token} if token else {}))
        assert isinstance(answer.body, bytes)
        text = answer.body.decode()
        return answer.status, json.loads(text) if b"application/json" in answer.head else text

    def done(self, method: str, target: str, body: Any = None, token: str = ROOT) -> Any:
        """The same, which must succeed. @return: the answer."""
        status, answer = self.say(method, target, body, token)
        assert status == 200, answer
        return answer
