The manual has a list of all commands.
