The web UI shows the last heartbeat and the last error of a peer, renews peering tokens, and asks for external addresses.
