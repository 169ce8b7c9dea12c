"""Methods for operators: Raft, autopilot, keyrings, snapshots and the doctor."""
