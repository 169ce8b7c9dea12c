The web UI shows the last heartbeat and the last error of a peer, renews peering tokens, asks for external addresses, and names the setting that a peering lacks.
