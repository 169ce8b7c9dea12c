The first page of the web UI is an overview of what is wrong, since when, and what to do; the sidebar marks what is unwell.
