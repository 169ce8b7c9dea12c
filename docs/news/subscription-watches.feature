Servers follow streamed services without blocking queries, so these no longer count in `rpc.queries_blocking` and `health.service.query`, unless they are of another datacenter.
