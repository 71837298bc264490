package main

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	ttlSeconds    = 600
	revokedLeases = 1000
)

var leaseLoads = map[string]methodLoad{
	"lease-grant":       {callers: 100, operation: func(c *caller, ctx context.Context) { c.grant(ctx) }},
	"lease-keepalive":   {callers: 100, prepare: (*caller).register, operation: (*caller).renewOnNewStream},
	"lease-renew":       {callers: 100, prepare: (*caller).openRenewals, operation: (*caller).renew},
	"lease-ttl":         {callers: 100, prepare: (*caller).register, operation: (*caller).askTimeToLive},
	"lease-list":        {callers: 4, prepare: holding(250), operation: (*caller).listLeases},
	"lease-revoke":      {callers: 1, prepare: holding(revokedLeases), operation: (*caller).revokeAll, isOnce: true},
	"lease-revoke-keys": {callers: 1, prepare: (*caller).attachManyKeys, operation: (*caller).revokeAll, isOnce: true},
}

func (c *caller) grant(ctx context.Context) clientv3.LeaseID {
	response := must(c.client.Grant(ctx, ttlSeconds))
	expect("the TTL", response.TTL, ttlSeconds)
	return response.ID
}

// register writes a key with a new lease, as a service does that announces itself.
func (c *caller) register() {
	c.lease = c.grant(ctx)
	putValue(smallValueBytes)(c, ctx)
}

func (c *caller) renewOnNewStream(ctx context.Context) {
	expect("the TTL", must(c.client.KeepAliveOnce(ctx, c.lease)).TTL, ttlSeconds)
}

func (c *caller) openRenewals() {
	c.register()
	c.renewals = must(pb.NewLeaseClient(c.client.ActiveConnection()).LeaseKeepAlive(clientv3.WithRequireLeader(ctx)))
}

func (c *caller) renew(context.Context) {
	check(c.renewals.Send(&pb.LeaseKeepAliveRequest{ID: int64(c.lease)}))
	expect("the TTL", must(c.renewals.Recv()).TTL, ttlSeconds)
}

func (c *caller) askTimeToLive(ctx context.Context) {
	expect("the attached keys", len(must(c.client.TimeToLive(ctx, c.lease, clientv3.WithAttachedKeys())).Keys), 1)
}

// holding grants leases with a key each.
func holding(leases int) func(*caller) {
	return func(c *caller) {
		c.leases = make([]clientv3.LeaseID, leases)
		spread(leases, 250, func(at int) {
			c.leases[at] = c.grant(ctx)
			must(c.client.Put(ctx, storedKey(c.number*leases+at), filler[:256], clientv3.WithLease(c.leases[at])))
		})
	}
}

func (c *caller) attachManyKeys() {
	c.leases = append(c.leases, c.grant(ctx))
	fill(c.client, 20_000, 256, clientv3.WithLease(c.leases[0]))
}

func (c *caller) listLeases(ctx context.Context) {
	expect("the number of leases", len(must(c.client.Leases(ctx)).Leases), 1000)
}

func (c *caller) revokeAll(ctx context.Context) {
	spread(len(c.leases), 100, func(at int) { must(c.client.Revoke(ctx, c.leases[at])) })
	list(0, 0, 0, clientv3.WithCountOnly())(c, ctx)
}
