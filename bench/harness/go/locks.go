package main

import (
	"context"
	"strings"
	"sync/atomic"

	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	lockService     = "/v3lockpb.Lock/"
	electionService = "/v3electionpb.Election/"
)

var lockLoads = map[string]methodLoad{
	"lock":              {callers: 16, prepare: (*caller).openSession, operation: (*caller).lockOwnName},
	"lock-contended":    {callers: 16, prepare: (*caller).openSession, operation: (*caller).lockCommonName},
	"lock-mutex":        {callers: 16, prepare: (*caller).openSession, operation: (*caller).lockInClient},
	"election-campaign": {callers: 16, prepare: (*caller).openSession, operation: (*caller).campaignAndResign},
	"election-leader":   {callers: 16, prepare: (*caller).lead, operation: (*caller).askLeader},
	"election-proclaim": {callers: 16, prepare: (*caller).leadAndObserve, operation: (*caller).proclaim},
}

// message encodes strings and integers as the fields 1, 2 and so on. The message types of the Lock and Election
// services are in etcd's server module, which would be a large dependency.
func message(fields ...any) *emptypb.Empty {
	var raw []byte
	for at, value := range fields {
		if text, isText := value.(string); isText {
			raw = protowire.AppendString(protowire.AppendTag(raw, protowire.Number(at+1), protowire.BytesType), text)
		} else {
			raw = protowire.AppendTag(raw, protowire.Number(at+1), protowire.VarintType)
			raw = protowire.AppendVarint(raw, uint64(value.(int64)))
		}
	}
	encoded := new(emptypb.Empty)
	encoded.ProtoReflect().SetUnknown(raw)
	return encoded
}

// result returns the field that follows the header of a response, or nothing if there is none.
func result(response *emptypb.Empty) string {
	raw := response.ProtoReflect().GetUnknown()
	_, _, header := protowire.ConsumeField(raw)
	field, _ := protowire.ConsumeString(raw[min(header+1, len(raw)):])
	return field
}

func (c *caller) invoke(ctx context.Context, method string, fields ...any) string {
	response := new(emptypb.Empty)
	check(c.client.ActiveConnection().Invoke(ctx, method, message(fields...), response))
	return result(response)
}

func (c *caller) openSession() {
	c.session = must(concurrency.NewSession(c.client))
	c.lease = c.session.Lease()
}

func (c *caller) lockOwnName(ctx context.Context) {
	key := c.invoke(ctx, lockService+"Lock", c.key, int64(c.lease))
	expect("the lock's key begins with its name", strings.HasPrefix(key, c.key), true)
	c.invoke(ctx, lockService+"Unlock", key)
}

var holders atomic.Int64

// putAsHolder writes a key while the caller has the common lock, and checks that nobody else has it.
func (c *caller) putAsHolder(ctx context.Context) {
	expect("the holders of the lock", holders.Add(1), 1)
	c.put(ctx)
	holders.Add(-1)
}

func (c *caller) lockCommonName(ctx context.Context) {
	key := c.invoke(ctx, lockService+"Lock", "common", int64(c.lease))
	c.putAsHolder(ctx)
	c.invoke(ctx, lockService+"Unlock", key)
}

// lockInClient uses the Go client's mutex, which is built from transactions, sorted ranges and watches.
func (c *caller) lockInClient(ctx context.Context) {
	mutex := concurrency.NewMutex(c.session, "common")
	check(mutex.Lock(ctx))
	c.putAsHolder(ctx)
	check(mutex.Unlock(ctx))
}

func (c *caller) campaign(ctx context.Context) {
	c.leaderKey = c.invoke(ctx, electionService+"Campaign", c.key, int64(c.lease), "elected")
	expectText(c.leaderKey, c.key)
}

func (c *caller) campaignAndResign(ctx context.Context) {
	c.campaign(ctx)
	c.invoke(ctx, electionService+"Resign", c.leaderKey)
}

func (c *caller) lead() {
	c.openSession()
	c.campaign(ctx)
}

func (c *caller) askLeader(ctx context.Context) {
	expectText(c.invoke(ctx, electionService+"Leader", c.key), "elected")
}

func (c *caller) leadAndObserve() {
	c.lead()
	shape := &grpc.StreamDesc{ServerStreams: true}
	c.observer = must(c.client.ActiveConnection().NewStream(ctx, shape, electionService+"Observe"))
	check(c.observer.SendMsg(message(c.key)))
	c.observe("elected")
}

func (c *caller) observe(value string) {
	response := new(emptypb.Empty)
	check(c.observer.RecvMsg(response))
	expectText(result(response), value)
}

func (c *caller) proclaim(ctx context.Context) {
	c.invoke(ctx, electionService+"Proclaim", c.leaderKey, "proclaimed")
	c.observe("proclaimed")
}

func expectText(response, text string) {
	expect("the response contains "+text, strings.Contains(response, text), true)
}
