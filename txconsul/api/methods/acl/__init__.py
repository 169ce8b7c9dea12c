"""Methods for tokens, policies, roles and logins, and the permissions to read and write rows."""
