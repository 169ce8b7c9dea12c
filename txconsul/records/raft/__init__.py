"""Records of Raft's log and status."""
