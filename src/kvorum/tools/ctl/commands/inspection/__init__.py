"""The commands that show what is wrong with a cluster, who uses it, and what fills its space."""
