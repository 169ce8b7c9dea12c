"""
The same applications run under C{txconsul connect uvicorn}, and under plain uvicorn behind a real Envoy.

Each test observes both, and fails for a difference that "Differences from Envoy" in C{docs/mesh/python.md} lacks.
"""
