"""The commands that copy and compare keys: between clusters, files and revisions."""
