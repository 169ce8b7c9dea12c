"""
Builds every object of a state once, to find those that fail in txconsul or differ from Consul.

C{txconsul migrate check} and C{snapshot restore} do that with a snapshot file, and a leader after a restore. Nothing is
changed, and no other host is contacted.
"""
