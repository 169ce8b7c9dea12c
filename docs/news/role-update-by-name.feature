`acl role update -name` finds the role without `-id`.
