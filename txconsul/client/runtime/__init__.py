"""What runs the client's coroutines: a thread of the process, or a network of Twisted. See docs/internals/client.md."""
