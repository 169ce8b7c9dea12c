"""Twisted's endpoints and HTTP agent on an C{INetwork}, for libraries such as treq and conch."""

from txconsul.net.endpoints.streams import NetworkClientEndpoint, NetworkServerEndpoint
from txconsul.net.endpoints.web import http_agent

__all__ = ["NetworkClientEndpoint", "NetworkServerEndpoint", "http_agent"]
