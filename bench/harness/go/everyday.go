package main

import (
	"context"
	"flag"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	everydayKeys    = 1000
	everydayBytes   = 2000
	watchersOnEach  = 10 // of the members
	everydayHolders = 30 // of a lease
)

var probed = flag.String("probed", "", "the members' metrics URLs, separated by commas")

// A numbered request of a paced load. Successive requests go to the members in turn.
type numbered func(ctx context.Context, number int)

// paced returns a load that sends --rate requests a second for --duration, whether or not the earlier ones have
// been answered. prepare gets a client of each member.
func paced(prepare func([]*clientv3.Client) numbered) load {
	return func() func() []time.Duration {
		clients := connect(len(endpoints()))
		request, next := prepare(clients), 0
		for ; next < 2*len(clients); next++ { // warms the members up
			timed(deadline, func(ctx context.Context) { request(ctx, next) })
		}
		return func() []time.Duration {
			started, pause := time.Now(), time.Second/time.Duration(*rate)
			took, first := make([]time.Duration, max(1, *duration/pause)), next
			var running sync.WaitGroup
			for at := range took {
				running.Go(func() { took[at] = timed(deadline, func(ctx context.Context) { request(ctx, first+at) }) })
				time.Sleep(time.Until(started.Add(time.Duration(at+1) * pause)))
			}
			running.Wait()
			next += len(took)
			return took
		}
	}
}

func pacedWrites(clients []*clientv3.Client) numbered {
	return func(ctx context.Context, number int) {
		put := clientv3.OpPut(storedKey(number*stride%everydayKeys), filler[:everydayBytes])
		expect("the responses", len(must(clients[number%len(clients)].Txn(ctx).Then(put).Commit()).Responses), 1)
	}
}

func pacedGets(clients []*clientv3.Client) numbered {
	must(clients[0].Put(ctx, storedKey(0), filler[:everydayBytes]))
	return func(ctx context.Context, number int) {
		expectValues(must(clients[number%len(clients)].Get(ctx, storedKey(0))).Kvs, 1, everydayBytes)
	}
}

// pacedEvents writes, and waits until each watcher, which has a connection of its own, has as many events.
func pacedEvents(clients []*clientv3.Client) numbered {
	var watchers []clientv3.WatchChan
	for _, client := range connect(watchersOnEach * len(clients)) {
		watchers = append(watchers, watch(client, storedPrefix))
	}
	var reading sync.Mutex
	write, written, received := pacedWrites(clients), 0, make([]int, len(watchers))
	return func(ctx context.Context, number int) {
		write(ctx, number)
		reading.Lock()
		defer reading.Unlock()
		written++
		for at, responses := range watchers {
			for received[at] < written {
				received[at] += len(events(responses))
			}
		}
	}
}

// pacedRenewals renews leases that have a key, a connection and a stream each.
func pacedRenewals([]*clientv3.Client) numbered {
	holders := make(chan *caller, everydayHolders)
	for number, client := range connect(everydayHolders) {
		holder := &caller{client: client, key: storedKey(everydayKeys + number)}
		holder.openRenewals()
		holders <- holder
	}
	return func(ctx context.Context, _ int) {
		holder := <-holders
		holder.renew(ctx)
		holders <- holder
	}
}

// pacedProbes opens a connection for each probe, as a kubelet does.
func pacedProbes([]*clientv3.Client) numbered {
	urls, paths := strings.Split(*probed, ","), []string{"/livez", "/readyz", "/health"}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: deadline}
	return func(_ context.Context, number int) {
		response := must(client.Get(urls[number%len(urls)] + paths[number/len(urls)%len(paths)]))
		defer response.Body.Close()
		must(io.Copy(io.Discard, response.Body))
		expect("the status", response.StatusCode, http.StatusOK)
	}
}
