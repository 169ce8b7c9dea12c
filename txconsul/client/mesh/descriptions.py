"""What the endpoint strings of servers and clients in the mesh have in common."""

from __future__ import annotations

import sys

from txconsul.client.client import Client
from txconsul.language.go.strconv import parse_bool
from txconsul.net.reactor import ReactorNetwork
from txconsul.system.reactor_types import IReactor


def client_on(reactor: IReactor) -> Client:
    """
    Return a client for the agent of the environment.

    With the program's own reactor it uses the client's thread, as httpx does. So the process has one data plane.
    """
    installed: object = sys.modules.get("twisted.internet.reactor")
    return Client(idle_max=0, network=None if reactor is installed else ReactorNetwork(reactor))


def parse_flag(name: str, text: str) -> bool:
    """Return the value of an argument that is true or false. @raise ValueError: it is neither."""
    try:
        return parse_bool(text)
    except ValueError:
        raise ValueError(f"{name} must be true or false, not {text!r}") from None
