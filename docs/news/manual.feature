The manual has a page for each kind of plugin, for embedding and for gossip as a library, each with an example and its test.
