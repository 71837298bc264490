"""What the members of a storm run on, beyond the parts of ``kvorum.sim.platform``."""
