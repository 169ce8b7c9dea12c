"""What the doctor tries at the entrances of an agent."""
