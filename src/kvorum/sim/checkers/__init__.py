"""The checkers that judge a run, and the model of etcd with which they compare it."""
