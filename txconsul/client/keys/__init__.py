"""The parts of the key-value store: entries, transactions, pages, events, and the keys of semaphores."""
