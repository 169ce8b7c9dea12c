"""
Records who calls whom in the mesh; docs/internals/calls.md explains the rules.

Each agent gets the calls of its instances (C{programs}, L{txconsul.features.envoy.call_logs}) and reports them
(C{sender}). The leader keeps them (C{record}), and answers queries (C{listing}, C{conditions}).
"""
