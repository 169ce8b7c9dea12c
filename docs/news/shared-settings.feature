The log and the doctor's finding `different-settings` name the agents that lack a setting which a server has, such as `acl.default_policy = "deny"`, `verify_incoming` or `snapshot_agent`.
