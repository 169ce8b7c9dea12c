The audit log names a token's `Name` and auth method.
