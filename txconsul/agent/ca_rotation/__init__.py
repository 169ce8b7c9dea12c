"""Finds out whether agents and proxies have followed the roots of the mesh's CA, so that old ones can be dropped."""
