The deletion of the token from `acl.tokens.initial_management` warns that a leader creates it again, in the header `X-Consul-Warning` and in the UI, and the leader logs a warning when it does so.
