package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"
)

const (
	smallConnections = 10
	smallValueBytes  = 256
)

var duration = flag.Duration("duration", time.Hour, "ends a small load before it has made all operations")

// caller repeats one small request on a key of its own.
type caller struct {
	client   *clientv3.Client
	key      string
	revision int64

	// What the loads of methods.go keep between their operations.
	number    int
	lease     clientv3.LeaseID
	leases    []clientv3.LeaseID
	renewals  pb.Lease_LeaseKeepAliveClient
	watches   []pb.Watch_WatchClient
	session   *concurrency.Session
	leaderKey string
	observer  grpc.ClientStream
	received  bytes.Buffer
}

// small returns a load in which each caller sends its next request, with a deadline, when it has the previous
// response. The loads resemble those of etcd's program benchmark, which sets no deadlines.
func small(callers int, request operation) load {
	return func() func() []time.Duration {
		clients, all := connect(smallConnections), make([]*caller, min(callers, *count))
		inParallel(len(all), func(number int) []time.Duration {
			c := &caller{client: clients[number%len(clients)], key: fmt.Sprintf("small/%04d", number)}
			all[number] = c
			timed(deadline, c.put)
			request(c, ctx) // warms the member up
			return nil
		})
		return repeating(all, *count/len(all), request)
	}
}

// repeating lets each caller make its request a number of times or until --duration has passed, but at least once.
func repeating(all []*caller, times int, request operation) func() []time.Duration {
	return func() []time.Duration {
		end := time.Now().Add(*duration)
		return inParallel(len(all), func(number int) (took []time.Duration) {
			for len(took) == 0 || len(took) < times && time.Now().Before(end) {
				took = append(took, timed(deadline, func(ctx context.Context) { request(all[number], ctx) }))
			}
			return took
		})
	}
}

func (c *caller) get(ctx context.Context) {
	if kvs := must(c.client.Get(ctx, c.key)).Kvs; len(kvs) != 1 || kvs[0].ModRevision != c.revision {
		log.Fatalf("a get of %s does not return its last write", c.key)
	}
}

func (c *caller) put(ctx context.Context) {
	c.revision = must(c.client.Put(ctx, c.key, filler[:smallValueBytes])).Header.Revision
}

// readInTransaction makes two Txn calls: the first reads the key, and the second compares its revision.
func (c *caller) readInTransaction(ctx context.Context) {
	must(concurrency.NewSTM(c.client, func(transaction concurrency.STM) error {
		if len(transaction.Get(c.key)) != smallValueBytes {
			return fmt.Errorf("a transaction does not return the value of %s", c.key)
		}
		return nil
	}, concurrency.WithIsolation(concurrency.Serializable), concurrency.WithAbortContext(ctx)))
}

func (c *caller) writeInTransaction(ctx context.Context) {
	c.revision = swap(ctx, c.client, c.key, c.revision, clientv3.OpPut(c.key, filler[:smallValueBytes]))
}
