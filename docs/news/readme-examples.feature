README shows a service with a check, Python and the demo's two datacenters first, and its walk-through is now the page "Two datacenters by hand".
