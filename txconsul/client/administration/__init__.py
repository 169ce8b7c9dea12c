"""The parts of the client that set up a cluster: ACLs, config entries, intentions and snapshots."""
