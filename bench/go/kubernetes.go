package main

import (
	"fmt"
	"log"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The shape of the load. Each worker sends its next request when it has the previous response.
const (
	apiServers   = 3 // each has a connection, and watches every resource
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
	seen                                             []*atomic.Int64 // the revision of each watcher's last event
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
func kubernetes() []time.Duration {
	var all shared
	var received atomic.Int64
	var clients []*clientv3.Client
	for range apiServers {
		client := connect()
		clients = append(clients, client)
		for _, resource := range resources {
			seen := new(atomic.Int64)
			all.seen = append(all.seen, seen)
			go follow(watch(client, resource), &received, seen)
		}
	}
	all.lease.Store(int64(must(clients[0].Grant(ctx, 3600)).ID))
	results := make([]*worker, workers)
	var running sync.WaitGroup
	for number := range workers {
		random := rand.New(rand.NewSource(int64(number)))
		results[number] = &worker{&all, number, clients[number%apiServers], random, map[string]int64{}, nil}
		running.Go(results[number].run)
	}
	running.Wait()
	for deadline := time.Now().Add(time.Minute); received.Load() != apiServers*all.changes.Load(); {
		if time.Now().After(deadline) {
			log.Fatalf("%d changes, but %d events for %d watchers", all.changes.Load(), received.Load(), apiServers)
		}
		time.Sleep(time.Millisecond)
	}
	var took []time.Duration
	for _, w := range results {
		took = append(took, w.took...)
	}
	return took
}

func follow(responses clientv3.WatchChan, received, seen *atomic.Int64) {
	for {
		for _, event := range events(responses) {
			if !event.IsCreate() && event.PrevKv == nil {
				log.Fatalf("an event of %s lacks the previous value", event.Kv.Key)
			}
			received.Add(1)
			seen.Store(event.Kv.ModRevision)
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
			w.get(name)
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

// note records the time of a request.
func (w *worker) note(started time.Time) {
	w.took = append(w.took, time.Since(started))
}

func (w *worker) get(name string, options ...clientv3.OpOption) *clientv3.GetResponse {
	defer w.note(time.Now())
	return must(w.client.Get(ctx, name, options...))
}

// swap changes an object if it has the revision that the worker knows.
func (w *worker) swap(name string, change clientv3.Op) {
	defer w.note(time.Now())
	isSame := clientv3.Compare(clientv3.ModRevision(name), "=", w.revisions[name])
	response := must(w.client.Txn(ctx).If(isSame).Then(change).Else(clientv3.OpGet(name)).Commit())
	if !response.Succeeded {
		log.Fatalf("%s has another revision than its last write", name)
	}
	w.revisions[name] = response.Header.Revision
}

// maintain does the rare operations that are due. As in Kubernetes, a compaction keeps the last interval.
func (w *worker) maintain(operation int64) {
	if operation%listEvery == 0 {
		w.list(resources[int(operation/listEvery)%len(resources)])
	}
	if operation%grantEvery == 0 {
		started := time.Now()
		w.lease.Store(int64(must(w.client.Grant(ctx, 3600)).ID))
		w.note(started)
	}
	if operation%compactEvery == 0 {
		revision := w.compactAt.Swap(w.get("compact_rev_key").Header.Revision)
		for _, seen := range w.seen { // the interval is short here, and a watcher needs the previous values
			revision = min(revision, seen.Load())
		}
		if revision > w.compacted.Load() {
			w.compacted.Store(revision)
			defer w.note(time.Now())
			must(w.client.Compact(ctx, revision))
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
