"""The protobuf messages compared with the facts."""
