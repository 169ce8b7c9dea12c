A token, policy, role, config entry or intention that is written through a secondary datacenter can be used there when the response arrives, which waits up to two seconds for that.
