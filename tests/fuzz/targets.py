"""All targets, by name."""

from __future__ import annotations

from tests.fuzz import connections, files, languages, packets, rpc

TARGETS = connections.TARGETS | rpc.TARGETS | packets.TARGETS | files.TARGETS | languages.TARGETS
