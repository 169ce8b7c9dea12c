"""Web applications: their registration, and their requests to other services. See docs/web-applications.md."""
