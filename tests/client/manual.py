"""The documentation of the Python client."""

from __future__ import annotations

from tests import ROOT

PAGE = ROOT / "docs" / "client.md"
