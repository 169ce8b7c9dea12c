Ctrl-K in the web UI opens a command palette, which finds any service, node, key or page.
