New commands: `connect expose`, `connect envoy pipe-bootstrap`, `troubleshoot proxy` and `troubleshoot upstreams`.
