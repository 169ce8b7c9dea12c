Tokens, policies, roles, auth methods and binding rules have a [check-and-set](acl.md#check-and-set): a write or deletion with `?cas=` gets status 409 if the object has changed.
