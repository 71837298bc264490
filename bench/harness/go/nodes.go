package main

import (
	"context"
	"flag"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	leasePrefix     = "/registry/leases/"
	leaseBytes      = 500
	leaseAPIServers = 6 // each has a connection, and watches the Lease objects
	renewers        = 300
	createdAtOnce   = 100
)

var (
	nodes = flag.Int("nodes", 100_000, "the number of Lease objects of the load nodes")
	rate  = flag.Int("rate", 10_000, "the requests a second of the load nodes and of the paced loads")
)

func leaseKey(node int) string {
	return fmt.Sprintf("%skube-node-lease/node-%06d", leasePrefix, node)
}

// nodeLeases is the steady load of a very large Kubernetes cluster, in which each node updates its Lease object
// every 10 s. These are ordinary keys, not etcd's leases. The updates keep to their rate unless all renewers
// wait for a response.
//
// Kubernetes compacts every five minutes, which removes one revision for each update. This load is shorter, so it
// compacts once, near its end, and waits until the member has finished that.
func nodeLeases() func() []time.Duration {
	debug.SetGCPercent(800) // leaves more of the machine to the member
	clients := connect(leaseAPIServers)
	revisions := createLeases(clients[0])
	caches := &watchCaches{servers: leaseAPIServers}
	caches.add(clients, leasePrefix)
	workers := min(renewers, *nodes)
	return func() []time.Duration {
		started, compactAt := time.Now(), make(chan int64, 1)
		var compaction sync.WaitGroup
		compaction.Go(func() {
			revision := <-compactAt
			caches.waitUntil(func() bool { return caches.passed(revision) == revision })
			must(clients[0].Compact(ctx, revision, clientv3.WithCompactPhysical()))
		})
		took := inParallel(workers, func(number int) (took []time.Duration) {
			client, node := clients[number%len(clients)], number
			for update := number; update < *count; update += workers {
				time.Sleep(time.Until(started.Add(time.Duration(update) * time.Second / time.Duration(*rate))))
				name := leaseKey(node)
				took = append(took, timed(deadline, func(ctx context.Context) {
					revisions[node] = swap(ctx, client, name, revisions[node], clientv3.OpPut(name, filler[:leaseBytes]))
				}))
				if update == *count*9/10 {
					compactAt <- revisions[node]
				}
				if node += workers; node >= *nodes {
					node = number
				}
			}
			return took
		})
		caches.waitForAll(int64(*count))
		compaction.Wait()
		return took
	}
}

// createLeases writes the objects, and returns their revisions.
func createLeases(client *clientv3.Client) []int64 {
	revisions := make([]int64, *nodes)
	const workers = 8
	inParallel(workers, func(number int) []time.Duration {
		for first := number * createdAtOnce; first < *nodes; first += workers * createdAtOnce {
			var puts []clientv3.Op
			for node := first; node < min(first+createdAtOnce, *nodes); node++ {
				puts = append(puts, clientv3.OpPut(leaseKey(node), filler[:leaseBytes]))
			}
			revision := must(client.Txn(ctx).Then(puts...).Commit()).Header.Revision
			for at := range puts {
				revisions[first+at] = revision
			}
		}
		return nil
	})
	// The member finishes its background work for these writes before the measurement.
	must(client.Compact(ctx, slices.Max(revisions), clientv3.WithCompactPhysical()))
	return revisions
}
