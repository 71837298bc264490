// Package ecosystem uses the members in ETCD_ENDPOINTS through etcd's own Go client, as its users do.
package ecosystem

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var endpoints = strings.Split(os.Getenv("ETCD_ENDPOINTS"), ",")

// connect returns a client of all members, and a context that ends with the test.
func connect(t *testing.T) (context.Context, *clientv3.Client) {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: 10 * time.Second})
	check(t, err)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(func() {
		cancel()
		client.Close()
	})
	return ctx, client
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// control stops and starts members, as tests/system/ecosystem/control.py describes.
func control(t *testing.T, request string) {
	t.Helper()
	answer, err := http.Get(os.Getenv("ETCD_CONTROL") + request)
	check(t, err)
	answer.Body.Close()
	equal(t, answer.StatusCode, http.StatusOK)
}

func TestPutGetDelete(t *testing.T) {
	ctx, client := connect(t)
	put, err := client.Put(ctx, "kv/colour", "green")
	check(t, err)
	_, err = client.Put(ctx, "kv/colour", "blue")
	check(t, err)

	now, err := client.Get(ctx, "kv/colour")
	check(t, err)
	equal(t, string(now.Kvs[0].Value), "blue")
	equal(t, now.Kvs[0].Version, 2)
	before, err := client.Get(ctx, "kv/colour", clientv3.WithRev(put.Header.Revision))
	check(t, err)
	equal(t, string(before.Kvs[0].Value), "green")

	deleted, err := client.Delete(ctx, "kv/", clientv3.WithPrefix(), clientv3.WithPrevKV())
	check(t, err)
	equal(t, string(deleted.PrevKvs[0].Value), "blue")
}

func TestTransaction(t *testing.T) {
	ctx, client := connect(t)
	create := func() *clientv3.TxnResponse {
		answer, err := client.Txn(ctx).
			If(clientv3.Compare(clientv3.CreateRevision("txn/owner"), "=", 0)).
			Then(clientv3.OpPut("txn/owner", "me")).
			Else(clientv3.OpGet("txn/owner")).
			Commit()
		check(t, err)
		return answer
	}
	equal(t, create().Succeeded, true)
	second := create()
	equal(t, second.Succeeded, false)
	equal(t, string(second.Responses[0].GetResponseRange().Kvs[0].Value), "me")
}

func TestCompactedRevisionIsRefused(t *testing.T) {
	ctx, client := connect(t)
	old, err := client.Put(ctx, "compacted", "1")
	check(t, err)
	now, err := client.Put(ctx, "compacted", "2")
	check(t, err)
	_, err = client.Compact(ctx, now.Header.Revision)
	check(t, err)
	_, err = client.Get(ctx, "compacted", clientv3.WithRev(old.Header.Revision))
	if !errors.Is(err, rpctypes.ErrCompacted) {
		t.Fatalf("got %v, want %v", err, rpctypes.ErrCompacted)
	}
}

func TestLeaseLivesWhileItIsKeptAlive(t *testing.T) {
	ctx, client := connect(t)
	lease, err := client.Grant(ctx, 2)
	check(t, err)
	_, err = client.Put(ctx, "lease/session", "open", clientv3.WithLease(lease.ID))
	check(t, err)
	expiry := client.Watch(ctx, "lease/session", clientv3.WithFilterPut())

	alive, stop := context.WithCancel(ctx)
	answers, err := client.KeepAlive(alive, lease.ID)
	check(t, err)
	for started := time.Now(); time.Since(started) < 4*time.Second; {
		if answer := <-answers; answer == nil {
			t.Fatal("the lease ended while it was kept alive")
		}
	}
	equal(t, len(expiry), 0)
	stop()
	event := <-expiry
	check(t, event.Err())
	equal(t, event.Events[0].Type, clientv3.EventTypeDelete)
}

func TestWatchGoesOnWhileMembersStop(t *testing.T) {
	ctx, client := connect(t)
	events := client.Watch(ctx, "watch/", clientv3.WithPrefix())
	for place := range endpoints {
		control(t, fmt.Sprint("/stop/", place))
		key := fmt.Sprint("watch/", place)
		for _, err := client.Put(ctx, key, "seen"); err != nil; _, err = client.Put(ctx, key, "seen") {
			check(t, ctx.Err()) // the client does not repeat a write whose connection was lost
		}
		for found := false; !found; {
			event, open := <-events
			equal(t, open, true)
			check(t, event.Err())
			found = len(event.Events) > 0 && string(event.Events[0].Kv.Key) == key
		}
	}
	control(t, "/start")
}

func TestMutexIsHeldByOneSession(t *testing.T) {
	ctx, client := connect(t)
	var workers sync.WaitGroup
	inside, entered := 0, 0
	for range 5 {
		workers.Go(func() {
			session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
			if err != nil {
				t.Error(err)
				return
			}
			defer session.Close()
			mutex := concurrency.NewMutex(session, "mutex")
			for range 5 {
				if err := mutex.Lock(ctx); err != nil {
					t.Error(err)
					return
				}
				inside++
				if inside != 1 {
					t.Errorf("%d sessions hold the mutex", inside)
				}
				entered++
				inside--
				if err := mutex.Unlock(ctx); err != nil {
					t.Error(err)
				}
			}
		})
	}
	workers.Wait()
	equal(t, entered, 25)
}

func TestElectionGoesToTheNextCandidate(t *testing.T) {
	ctx, client := connect(t)
	candidate := func() (*concurrency.Session, *concurrency.Election) {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
		check(t, err)
		return session, concurrency.NewElection(session, "election")
	}
	_, first := candidate()
	session, second := candidate()
	defer session.Close()

	check(t, first.Campaign(ctx, "first"))
	leaders := second.Observe(ctx)
	equal(t, string((<-leaders).Kvs[0].Value), "first")
	won := make(chan error, 1)
	go func() { won <- second.Campaign(ctx, "second") }()
	check(t, first.Resign(ctx))
	check(t, <-won)
	equal(t, string((<-leaders).Kvs[0].Value), "second")
}

func TestSoftwareTransactionalMemory(t *testing.T) {
	ctx, client := connect(t)
	var workers sync.WaitGroup
	for range 4 {
		workers.Go(func() {
			for range 5 {
				_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
					stm.Put("stm/count", stm.Get("stm/count")+"|")
					return nil
				}, concurrency.WithAbortContext(ctx))
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	workers.Wait()
	count, err := client.Get(ctx, "stm/count")
	check(t, err)
	equal(t, len(count.Kvs[0].Value), 20)
}

func TestPagesAreOfOneRevision(t *testing.T) {
	const keys, page = 5000, 700
	ctx, client := connect(t)
	for first := 0; first < keys; first += 100 {
		var puts []clientv3.Op
		for key := first; key < first+100; key++ {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("pages/%05d", key), strings.Repeat("x", 100)))
		}
		_, err := client.Txn(ctx).Then(puts...).Commit()
		check(t, err)
	}
	next, end, revision, seen := "pages/", clientv3.GetPrefixRangeEnd("pages/"), int64(0), 0
	for more := true; more; {
		answer, err := client.Get(ctx, next, clientv3.WithRange(end), clientv3.WithLimit(page), clientv3.WithRev(revision))
		check(t, err)
		if revision == 0 {
			revision = answer.Header.Revision
			_, err = client.Delete(ctx, "pages/", clientv3.WithPrefix())
			check(t, err)
		}
		seen += len(answer.Kvs)
		next, more = string(answer.Kvs[len(answer.Kvs)-1].Key)+"\x00", answer.More
	}
	equal(t, seen, keys)
}

func TestSnapshotHasTheData(t *testing.T) {
	ctx, client := connect(t)
	secret := []byte("a value to find in the backup")
	_, err := client.Put(ctx, "snapshot", string(secret))
	check(t, err)
	backup, err := client.Snapshot(ctx)
	check(t, err)
	defer backup.Close()
	content, err := io.ReadAll(backup)
	check(t, err)
	equal(t, bytes.Contains(content, secret), true)
}
