"""Clusters that serve, elect, catch up and change their members."""
