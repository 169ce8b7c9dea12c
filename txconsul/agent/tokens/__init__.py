"""ACL tokens at an agent: its own ones, how it resolves and stores those of requests, and their last use."""
