"""Rules about the source, the documentation and the tests. The rule about imports is L{tests.test_layers}."""
