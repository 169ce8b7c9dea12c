"""Methods that each agent handles itself: its members, services, checks and user events."""
