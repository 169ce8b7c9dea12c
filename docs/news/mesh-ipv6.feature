With an IPv6 `bind_addr`, the mesh uses both families for listeners, virtual addresses and host names; run `connect redirect-traffic` again, so that it redirects IPv6 too.
