"""The setup connection, over which agents of a secured cluster get their certificates and keys."""
