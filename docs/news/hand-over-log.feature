A stopping server logs how many client agents it had to send away while the other servers were busy, and the manual says how many it can hand over.
