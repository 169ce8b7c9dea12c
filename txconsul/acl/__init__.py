"""ACL rules: parsing, merging, and authorization decisions."""
