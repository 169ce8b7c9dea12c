A client agent's start normally fetches the pool's state once: automatic joins take turns, and `retry_join` skips alive members.
