"""HTTP/1.1, the port shared with gRPC, and the endpoints on it, over real sockets."""
