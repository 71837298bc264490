"""The protobuf messages compared with the facts."""

MARKERS = ("libraries",)
