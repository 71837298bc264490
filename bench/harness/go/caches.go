package main

import (
	"log"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// watchCaches stands for the watch caches of API servers: each watches every resource, with previous values.
type watchCaches struct {
	servers  int64
	received atomic.Int64
	seen     []*atomic.Int64 // the revision of each watcher's last event
}

// add lets each API server watch a resource, through its client for that resource.
func (c *watchCaches) add(clients []*clientv3.Client, resource string) {
	for _, client := range clients {
		seen := new(atomic.Int64)
		c.seen = append(c.seen, seen)
		go c.follow(watch(client, resource), seen)
	}
}

func (c *watchCaches) follow(responses clientv3.WatchChan, seen *atomic.Int64) {
	for {
		for _, event := range events(responses) {
			if !event.IsCreate() && event.PrevKv == nil {
				log.Fatalf("an event of %s lacks the previous value", event.Kv.Key)
			}
			c.received.Add(1)
			seen.Store(event.Kv.ModRevision)
		}
	}
}

// passed limits a revision to what all watchers have received. A later compaction would remove the previous
// values that they still need.
func (c *watchCaches) passed(revision int64) int64 {
	for _, seen := range c.seen {
		revision = min(revision, seen.Load())
	}
	return revision
}

// waitUntil polls a condition for at most a minute.
func (c *watchCaches) waitUntil(isDone func() bool) {
	for end := time.Now().Add(time.Minute); !isDone(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			log.Fatalf("events are missing or repeated: %d API servers received %d", c.servers, c.received.Load())
		}
	}
}

// waitForAll returns when every API server has received each of the changes once.
func (c *watchCaches) waitForAll(changes int64) {
	c.waitUntil(func() bool { return c.received.Load() == c.servers*changes })
}
