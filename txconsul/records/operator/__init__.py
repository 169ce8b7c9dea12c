"""Records for operators: autopilot, keyrings, snapshots and the doctor."""
