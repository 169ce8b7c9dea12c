"""Certificate authorities, auth methods and metric exporters: the built-in ones, and how plugins are called."""
