MARKERS = ("windows",)
