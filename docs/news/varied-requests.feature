HTTP requests for many different keys or services, or with many different tokens, take about half the CPU time.
