"""What runs around each handler of the v3 API. ``member/serving/interceptors.py`` has the order."""
