"""All targets, by name."""

from tests.fuzz import connections, files, languages, packets, rpc

TARGETS = connections.TARGETS | rpc.TARGETS | packets.TARGETS | files.TARGETS | languages.TARGETS
