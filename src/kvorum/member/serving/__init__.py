"""What the core of a member serves on its ports: etcd's v3 API, its metrics and failpoints."""
