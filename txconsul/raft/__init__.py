"""Raft: the algorithm as a pure core, and C{runner}, which gives it a disk, peers and a clock."""
