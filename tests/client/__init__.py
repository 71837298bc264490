MARKERS = ("pythons",)
