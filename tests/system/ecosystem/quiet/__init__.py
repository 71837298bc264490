"""The quiet run: clients that are silent most of the time use Kvorum and etcd side by side.

The program ``quiet`` takes about twelve minutes. The clients of all languages and the long-running commands
of ``kvorumctl`` connect directly, through nginx and through the gRPC proxy. They pause for 15 seconds to 6
minutes, with a rolling restart in between. The same run uses etcd 3.7 and etcdctl at the same time, and an
error that only Kvorum has is a failure.
"""
