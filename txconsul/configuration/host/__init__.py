"""This machine's addresses, and the templates that choose among them."""
