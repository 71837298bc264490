"""Records of what the member does, for metrics, the log and the console. Nothing here changes state."""
