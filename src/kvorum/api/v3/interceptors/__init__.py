"""What runs around each handler of the v3 API. ``member/running.py`` has the order."""
