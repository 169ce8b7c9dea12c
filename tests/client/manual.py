"""The documentation of the Python client."""

from tests import ROOT

PAGE = ROOT / "docs" / "client.md"
#: The heading of the section whose example needs txconsul with events of keys.
BEYOND_CONSUL = "Beyond Consul"
