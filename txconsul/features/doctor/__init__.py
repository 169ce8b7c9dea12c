"""The doctor: what agents report, the rules that judge it, and the timeline."""
