"""Rules about what agents have measured."""
