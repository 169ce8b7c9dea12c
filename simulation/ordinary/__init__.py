"""Takes clusters through ordinary life, without any fault."""
