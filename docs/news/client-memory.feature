An idle client agent uses less memory: it loads neither the state store nor Raft's stores, and optional parts only if they are configured.
