The web UI's topology draws observed callers and upstreams, with their last allowed and denied calls.
