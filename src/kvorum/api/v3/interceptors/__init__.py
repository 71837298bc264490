"""What runs around each handler of the v3 API. ``member/interceptors.py`` has the order."""
