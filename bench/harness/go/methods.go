package main

import (
	"context"
	"fmt"
	"log"
	"path"
	"runtime/debug"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

const (
	storedPrefix = "/registry/services/"
	stride       = 7919 // a prime, which scatters the order in which keys are written
)

// An operation makes one call, or a few that belong together, and checks the responses.
type operation func(*caller, context.Context)

// methodLoad is the load of a row in bench/harness/parts/methods.py. It needs a new cluster.
type methodLoad struct {
	callers   int
	keys      int           // how many keys the store has at the start
	bytes     int           // the size of their values
	prepare   func(*caller) // runs for each caller before the measurement
	operation operation
	isSized   bool // the flags give keys and bytes
	isOnce    bool // the operation uses up what was prepared, so it has no warm-up and runs once in a turn
}

// called has the names of the gRPC methods that the clients have used.
var called sync.Map

var recordingCalls = []grpc.DialOption{
	grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, response any,
		connection *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		called.LoadOrStore(path.Base(method), true)
		return invoke(ctx, method, request, response, connection, options...)
	}),
	grpc.WithChainStreamInterceptor(func(ctx context.Context, stream *grpc.StreamDesc, connection *grpc.ClientConn,
		method string, open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
		called.LoadOrStore(path.Base(method), true)
		return open(ctx, stream, connection, method, options...)
	}),
}

func init() {
	for _, table := range []map[string]methodLoad{kvLoads, watchLoads, leaseLoads, lockLoads, adminLoads, httpLoads} {
		for name, entry := range table {
			loads[name] = entry.load
		}
	}
}

func (m methodLoad) load() func() []time.Duration {
	debug.SetGCPercent(400) // leaves more of the machine to the members
	if m.isSized {
		m.keys, m.bytes = *storedKeys, *storedBytes
	}
	clients, all := connect(min(m.callers, smallConnections), recordingCalls...), make([]*caller, m.callers)
	prepare := func() {
		revision := fill(clients[0], m.keys, m.bytes)
		each(len(all), func(number int) {
			c := &caller{client: clients[number%len(clients)], key: storedKey(number), number: number, revision: revision}
			all[number] = c
			if m.prepare != nil {
				m.prepare(c)
			}
		})
	}
	prepare()
	if m.isOnce {
		prepareAgain = prepare
		return repeating(all, 1, m.operation)
	}
	repeating(all, 1, m.operation)() // warms the members up
	return repeating(all, *count/len(all), m.operation)
}

func storedKey(number int) string {
	return fmt.Sprintf("%s%06d", storedPrefix, number)
}

// fill writes a multiple of 100 keys in scattered order, and returns the store's revision.
func fill(client *clientv3.Client, keys, bytes int, options ...clientv3.OpOption) int64 {
	size := 100
	if bytes > 10_000 {
		size = 10 // a request has at most 1.5 MiB
	}
	spread(keys/size, 8, func(batch int) {
		puts := make([]clientv3.Op, size)
		for at := range puts {
			puts[at] = clientv3.OpPut(storedKey((batch*size+at)*stride%keys), filler[:bytes], options...)
		}
		must(client.Txn(ctx).Then(puts...).Commit())
	})
	return must(client.Get(ctx, "none")).Header.Revision
}

// spread divides numbered tasks among workers, and waits for them.
func spread(tasks, workers int, work func(task int)) {
	inParallel(workers, func(first int) []time.Duration {
		for task := first; task < tasks; task += workers {
			work(task)
		}
		return nil
	})
}

// each runs numbered tasks at the same time, and waits for them.
func each(tasks int, work func(task int)) {
	spread(tasks, tasks, work)
}

// expect ends the program if a response has another value than it should.
func expect[T comparable](what string, found, expected T) {
	if found != expected {
		log.Fatalf("%s: expected %v, but found %v", what, expected, found)
	}
}

func check(err error) {
	expect("the error", err, nil)
}
