"""The history of config entries and ACL objects: who has changed what, and when."""
