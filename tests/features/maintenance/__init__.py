MARKERS = ("portable",)
