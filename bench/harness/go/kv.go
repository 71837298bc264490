package main

import (
	"context"
	"math/rand"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var kvLoads = map[string]methodLoad{
	"get-2kB":          {callers: 100, keys: 1000, bytes: 2000, operation: getAny(clientv3.WithLimit(1))},
	"get-serializable": {callers: 100, keys: 1000, bytes: 2000, operation: getAny(clientv3.WithSerializable())},
	"list-100":         {callers: 16, keys: 100, bytes: 500, operation: list(100, 100, 500)},
	"list-10000":       {callers: 4, keys: 10_000, bytes: 256, operation: list(10_000, 10_000, 256)},
	"list-40MB":        {callers: 4, keys: 10_000, bytes: 4000, operation: list(10_000, 10_000, 4000)},
	"list-keys":        {callers: 4, keys: 10_000, bytes: 256, operation: list(10_000, 10_000, 0, clientv3.WithKeysOnly())},
	"list-count":       {callers: 4, keys: 10_000, bytes: 256, operation: list(10_000, 0, 0, clientv3.WithCountOnly())},
	"list-pages":       {callers: 4, keys: 5000, bytes: 2000, prepare: (*caller).outdate, operation: (*caller).listPages},
	"list-stream":      {callers: 4, isSized: true, operation: (*caller).listStream},
	"put-leased":       {callers: 100, prepare: (*caller).openSession, operation: putValue(500)},
	"put-500kB":        {callers: 4, operation: putValue(500_000)},
	"put-delete":       {callers: 100, operation: (*caller).putAndDelete},
	"delete-prefix":    {callers: 1, keys: 60_000, bytes: 256, operation: (*caller).deleteAll, isOnce: true},
	"txn-swap":         {callers: 100, prepare: func(c *caller) { c.put(ctx) }, operation: (*caller).update},
	"txn-mixed":        {callers: 50, keys: 1000, bytes: 256, operation: (*caller).listOrPut},
	"txn-128":          {callers: 16, operation: (*caller).putMany},
	"compact":          {callers: 1, prepare: (*caller).writeVersions, operation: (*caller).compact, isOnce: true},
}

func expectValues(kvs []*mvccpb.KeyValue, keys, bytes int) {
	expect("the number of keys", len(kvs), keys)
	for _, kv := range kvs {
		expect("the size of a value", len(kv.Value), bytes)
	}
}

// wrote checks that a write has created a new revision.
func (c *caller) wrote(header *pb.ResponseHeader) {
	expect("the revision has grown", header.Revision > c.revision, true)
	c.revision = header.Revision
}

func getAny(option clientv3.OpOption) operation {
	return func(c *caller, ctx context.Context) {
		expectValues(must(c.client.Get(ctx, storedKey(rand.Intn(1000)), option)).Kvs, 1, 2000)
	}
}

func list(counted int64, returned, bytes int, options ...clientv3.OpOption) operation {
	options = append(options, clientv3.WithPrefix())
	return func(c *caller, ctx context.Context) {
		response := must(c.client.Get(ctx, storedPrefix, options...))
		expect("the count", response.Count, counted)
		expectValues(response.Kvs, returned, bytes)
	}
}

// outdate changes a key, so that the caller's revision is a past one, as it is for the later pages of a busy store.
func (c *caller) outdate() {
	must(c.client.Put(ctx, c.key, ""))
}

func (c *caller) listPages(ctx context.Context) {
	end := clientv3.WithRange(clientv3.GetPrefixRangeEnd(storedPrefix))
	for first := 0; first < 5000; first += pageKeys {
		page := must(c.client.Get(ctx, storedKey(first), end, clientv3.WithLimit(pageKeys), clientv3.WithRev(c.revision)))
		expectValues(page.Kvs, pageKeys, 2000)
	}
}

func (c *caller) listStream(ctx context.Context) {
	var kvs []*mvccpb.KeyValue
	for chunk := range must(c.client.GetStream(ctx, storedPrefix, clientv3.WithPrefix())) {
		check(chunk.Err())
		kvs = append(kvs, chunk.Kvs...)
	}
	expectValues(kvs, *storedKeys, *storedBytes)
}

func putValue(bytes int) operation {
	return func(c *caller, ctx context.Context) {
		c.wrote(must(c.client.Put(ctx, c.key, filler[:bytes], clientv3.WithLease(c.lease))).Header)
	}
}

func (c *caller) putAndDelete(ctx context.Context) {
	c.put(ctx)
	expectValues(must(c.client.Delete(ctx, c.key, clientv3.WithPrevKV())).PrevKvs, 1, smallValueBytes)
}

func (c *caller) deleteAll(ctx context.Context) {
	expect("the deleted keys", must(c.client.Delete(ctx, storedPrefix, clientv3.WithPrefix())).Deleted, 60_000)
}

func (c *caller) update(ctx context.Context) {
	c.revision = swap(ctx, c.client, c.key, c.revision, clientv3.OpPut(c.key, filler[:6000]))
}

func (c *caller) listOrPut(ctx context.Context) {
	if rand.Intn(2) == 0 {
		put := clientv3.OpPut(storedKey(rand.Intn(1000)), filler[:256])
		c.wrote(must(c.client.Txn(ctx).Then(put).Commit()).Header)
		return
	}
	page := clientv3.OpGet(storedPrefix, clientv3.WithPrefix(), clientv3.WithLimit(100))
	expectValues(must(c.client.Txn(ctx).Then(page).Commit()).Responses[0].GetResponseRange().Kvs, 100, 256)
}

func (c *caller) putMany(ctx context.Context) {
	puts, first := make([]clientv3.Op, 128), rand.Intn(100_000)
	for at := range puts {
		puts[at] = clientv3.OpPut(storedKey((first+at)*stride%100_000), filler[:100])
	}
	c.wrote(must(c.client.Txn(ctx).Then(puts...).Commit()).Header)
}

func (c *caller) writeVersions() {
	for range 6 {
		c.revision = fill(c.client, *storedKeys, *storedBytes)
	}
}

func (c *caller) compact(ctx context.Context) {
	must(c.client.Compact(ctx, c.revision, clientv3.WithCompactPhysical()))
	_, err := c.client.Get(ctx, c.key, clientv3.WithRev(c.revision-1))
	expect("the error of an older revision", err, rpctypes.ErrCompacted)
}
