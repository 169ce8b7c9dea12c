The web UI shows the checks, upstreams and exposed paths of an instance's sidecar, and can start and end maintenance, deregister instances and nodes, and force a failed node to leave.
