package main

import (
	"context"
	"fmt"
	"math/rand"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const missedEvents = 2000

var watchLoads = map[string]methodLoad{
	"watch-create":      {callers: 100, prepare: (*caller).openStream, operation: (*caller).addWatch},
	"watch-cancel":      {callers: 100, prepare: (*caller).openStream, operation: (*caller).addAndCancelWatch},
	"watch-stream":      {callers: 100, operation: (*caller).watchOnNewStream},
	"watch-progress":    {callers: 16, prepare: watching(1, 1, 1), operation: (*caller).requestProgress},
	"watch-fan-out":     {callers: 1, prepare: watching(10, 10, 10), operation: putForWatchers(10)},
	"watch-connections": {callers: 1, prepare: watching(200, 1, 1), operation: putForWatchers(1)},
	"watch-catch-up":    {callers: 10, prepare: (*caller).writeHistory, operation: (*caller).catchUp},
}

func watchStream(ctx context.Context, client *clientv3.Client) pb.Watch_WatchClient {
	return must(pb.NewWatchClient(client.ActiveConnection()).Watch(clientv3.WithRequireLeader(ctx)))
}

func exchange(stream pb.Watch_WatchClient, request *pb.WatchRequest) *pb.WatchResponse {
	check(stream.Send(request))
	return must(stream.Recv())
}

func createWatch(stream pb.Watch_WatchClient, key string) int64 {
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}
	response := exchange(stream, &pb.WatchRequest{RequestUnion: create})
	expect("the watch is created", response.Created && !response.Canceled, true)
	return response.WatchId
}

func (c *caller) openStream() {
	c.watches = append(c.watches, watchStream(ctx, c.client))
}

func (c *caller) addWatch(context.Context) {
	createWatch(c.watches[0], fmt.Sprint(c.key, rand.Int()))
}

func (c *caller) addAndCancelWatch(context.Context) {
	id := createWatch(c.watches[0], c.key)
	cancel := &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}
	expect("the watch is canceled", exchange(c.watches[0], &pb.WatchRequest{RequestUnion: cancel}).Canceled, true)
}

// watchOnNewStream opens a stream that ends with the operation's context.
func (c *caller) watchOnNewStream(ctx context.Context) {
	createWatch(watchStream(ctx, c.client), c.key)
}

// watching opens connections, streams on each connection, and watches of the caller's key on each stream.
func watching(connections, streams, watches int) func(*caller) {
	return func(c *caller) {
		for _, client := range connect(connections, recordingCalls...) {
			for range streams {
				stream := watchStream(ctx, client)
				c.watches = append(c.watches, stream)
				for range watches {
					createWatch(stream, c.key)
				}
			}
		}
	}
}

func (c *caller) requestProgress(context.Context) {
	progress := &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}
	expect("the revision", exchange(c.watches[0], &pb.WatchRequest{RequestUnion: progress}).Header.Revision, c.revision)
}

// putForWatchers waits for all events of each put, so that a server cannot send those of several puts together.
func putForWatchers(watchesOnStream int) operation {
	return func(c *caller, ctx context.Context) {
		c.put(ctx)
		for _, stream := range c.watches {
			for range watchesOnStream {
				expect("an event's revision", must(stream.Recv()).Events[0].Kv.ModRevision, c.revision)
			}
		}
	}
}

func (c *caller) writeHistory() {
	if c.number == 0 {
		spread(missedEvents, 200, func(at int) { must(c.client.Put(ctx, storedKey(at%500), filler[:1000])) })
	}
}

func (c *caller) catchUp(ctx context.Context) {
	next := c.revision + 1
	responses := c.client.Watch(ctx, storedPrefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(next))
	for next <= c.revision+missedEvents {
		for _, event := range events(responses) {
			expect("an event's revision", event.Kv.ModRevision, next)
			expect("an event lacks the previous value", event.PrevKv == nil, event.IsCreate())
			next++
		}
	}
}
