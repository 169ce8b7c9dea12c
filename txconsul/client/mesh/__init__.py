"""
Programs as services of the mesh; see docs/mesh/python.md. The built-in proxy uses the same parts.

  - L{data_plane} holds what the agent has sent, and a L{subscriber} reads that from any thread.
  - L{credentials}, L{rules} and L{routes} decide by it, without I/O.
  - L{inbound} and L{upstream} put these together for a server and for a caller.
  - The other modules connect them with Twisted, or with the module C{ssl}.
"""
