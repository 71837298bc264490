MARKERS = ("guide",)
