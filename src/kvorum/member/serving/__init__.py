"""What a member serves on its ports: the APIs and their interceptors, the console, metrics and failpoints."""
