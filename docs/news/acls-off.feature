An agent without ACLs among servers that have them warns in its log, and the doctor names it (`acls-off`).
