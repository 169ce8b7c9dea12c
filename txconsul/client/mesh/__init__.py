"""Programs as services of the mesh; see docs/mesh/python.md. The built-in proxy uses the same identity and dialing."""
