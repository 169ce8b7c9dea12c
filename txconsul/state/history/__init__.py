"""The history of config entries, ACL objects and invitations: who has changed what, and when."""
