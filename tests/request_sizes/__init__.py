"""Makes each part of a request larger, and measures the work. C{benchmarks.request_sizes} uses this, too."""
