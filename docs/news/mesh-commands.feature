New commands: `connect expose`, `connect envoy pipe-bootstrap`, `troubleshoot ports`, `troubleshoot proxy` and `troubleshoot upstreams`.
