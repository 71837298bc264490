package main

import (
	"context"
	"fmt"
	"log"
	"math/rand"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The shape of the load. Each worker sends its next request when it has the previous response.
const (
	apiServers   = 3 // each watches every resource
	workers      = 100
	objects      = 16 // of each worker
	pageKeys     = 500
	listEvery    = 1000 // operations of all workers
	grantEvery   = 1000
	compactEvery = 3000
	eventPrefix  = "/registry/events/" // Kubernetes attaches these objects to leases, and does not watch them
)

var resources = []string{"/registry/pods/", "/registry/nodes/"}

// shared is what all workers have in common.
type shared struct {
	operations, lease, compactAt, compacted, changes atomic.Int64
	caches                                           *watchCaches
	timeout                                          time.Duration                 // of each call but a compaction, or 0
	connections                                      map[string][]*clientv3.Client // by resource, and then by API server
}

// worker changes its own objects, so that all comparisons must succeed.
type worker struct {
	*shared
	number    int
	client    *clientv3.Client
	random    *rand.Rand
	revisions map[string]int64
	took      []time.Duration
}

// kubernetes sends the requests of API servers, and returns the time of each. It ends when every watcher
// has received every change.
func kubernetes(timeout time.Duration, connectsPerResource bool) load {
	return func() func() []time.Duration {
		clients := connect(apiServers)
		must(clients[0].Delete(ctx, "/registry/", clientv3.WithPrefix())) // the objects of an earlier load
		all := &shared{caches: &watchCaches{servers: apiServers}, timeout: timeout}
		all.connections = map[string][]*clientv3.Client{}
		for _, resource := range resources {
			all.connections[resource] = clients
			if connectsPerResource {
				all.connections[resource] = connect(apiServers)
			}
			all.caches.add(all.connections[resource], resource)
		}
		all.lease.Store(int64(must(clients[0].Grant(ctx, 3600)).ID))
		return func() []time.Duration {
			took := inParallel(workers, func(number int) []time.Duration {
				random := rand.New(rand.NewSource(int64(number)))
				w := &worker{all, number, clients[number%apiServers], random, map[string]int64{}, nil}
				w.run()
				return w.took
			})
			all.caches.waitForAll(all.changes.Load())
			return took
		}
	}
}

func (w *worker) run() {
	for step := range max(1, *count/workers) {
		object := w.random.Intn(objects)
		name := fmt.Sprintf("%sdefault/object-%d-%d", resources[object%len(resources)], w.number, object)
		value := filler[:2000+w.random.Intn(8001)]
		switch draw := w.random.Intn(100); {
		case draw < 25:
			w.get(name, clientv3.WithLimit(1))
		case draw < 35:
			name = fmt.Sprintf("%sdefault/event-%d-%d", eventPrefix, w.number, step)
			w.swap(name, clientv3.OpPut(name, value[:2000], clientv3.WithLease(clientv3.LeaseID(w.lease.Load()))))
		case draw < 40 && w.revisions[name] != 0:
			w.swap(name, clientv3.OpDelete(name))
			delete(w.revisions, name)
			w.changes.Add(1)
		default:
			w.swap(name, clientv3.OpPut(name, value))
			w.changes.Add(1)
		}
		w.maintain(w.operations.Add(1))
	}
}

func (w *worker) clientFor(name string) *clientv3.Client {
	for _, resource := range resources {
		if strings.HasPrefix(name, resource) {
			return w.connections[resource][w.number%apiServers]
		}
	}
	return w.client
}

// call makes a request, and records its time.
func (w *worker) call(request func(context.Context)) {
	w.took = append(w.took, timed(w.timeout, request))
}

func (w *worker) get(name string, options ...clientv3.OpOption) (response *clientv3.GetResponse) {
	w.call(func(ctx context.Context) { response = must(w.clientFor(name).Get(ctx, name, options...)) })
	return response
}

func (w *worker) swap(name string, change clientv3.Op) {
	w.call(func(ctx context.Context) {
		w.revisions[name] = swap(ctx, w.clientFor(name), name, w.revisions[name], change)
	})
}

// swap changes an object that must have a known revision, with the transaction that an API server sends for an
// update. It returns the new revision.
func swap(ctx context.Context, client *clientv3.Client, name string, revision int64, change clientv3.Op) int64 {
	isSame := clientv3.Compare(clientv3.ModRevision(name), "=", revision)
	response := must(client.Txn(ctx).If(isSame).Then(change).Else(clientv3.OpGet(name)).Commit())
	if !response.Succeeded {
		log.Fatalf("%s has another revision than its last write", name)
	}
	return response.Header.Revision
}

// maintain does the rare operations that are due. As in Kubernetes, a compaction keeps the last interval.
func (w *worker) maintain(operation int64) {
	if operation%listEvery == 0 {
		w.list(resources[int(operation/listEvery)%len(resources)])
	}
	if operation%grantEvery == 0 {
		w.call(func(ctx context.Context) { w.lease.Store(int64(must(w.client.Grant(ctx, 3600)).ID)) })
	}
	if operation%compactEvery == 0 {
		revision := w.caches.passed(w.compactAt.Swap(w.get("compact_rev_key").Header.Revision))
		if revision > w.compacted.Load() {
			w.compacted.Store(revision)
			w.took = append(w.took, timed(0, func(ctx context.Context) { must(w.client.Compact(ctx, revision)) }))
		}
	}
}

// list reads all objects of a resource in pages, at the revision of the first page.
func (w *worker) list(resource string) {
	end, limit := clientv3.WithRange(clientv3.GetPrefixRangeEnd(resource)), clientv3.WithLimit(pageKeys)
	page := w.get(resource, end, limit)
	for revision := page.Header.Revision; page.More; {
		page = w.get(string(page.Kvs[len(page.Kvs)-1].Key)+"\x00", end, limit, clientv3.WithRev(revision))
	}
}
