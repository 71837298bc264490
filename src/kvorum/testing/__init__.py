"""The pytest plugin: fixtures with members and clients of etcd. See docs/using/testing.md."""
