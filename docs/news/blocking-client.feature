`txconsul.client.BlockingClient` has the methods of `Client` for programs without an event loop; threads and forked processes can share either client.
