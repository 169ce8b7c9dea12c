Under `twist txconsul`, the web UI is served by default if HTTP and HTTPS listen only on loopback addresses. Every agent with a UI logs its address.
