"""What the commands that write config entries share."""
