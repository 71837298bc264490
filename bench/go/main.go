// Command bench-load sends loads through etcd's Go client: bench-load [flags] <kubernetes|watch>.
// It prints the number of its measurements, and their p50, p99 and maximum in milliseconds, as JSON.
// Any failed request ends it. scripts/peers.sh builds it in the module of tests/system/ecosystem/go.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var (
	endpoint = flag.String("endpoint", "", "the member's client URL")
	cacert   = flag.String("cacert", "", "the CA of the member's certificate")
	cert     = flag.String("cert", "", "the client's certificate")
	key      = flag.String("key", "", "the client's key")
	count    = flag.Int("count", 0, "the number of operations or events")

	ctx    = context.Background()
	filler = strings.Repeat("v", 10_000)
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// connect returns a client with a connection of its own, after the handshake.
func connect() *clientv3.Client {
	config := clientv3.Config{Endpoints: []string{*endpoint}}
	if *cacert != "" {
		config.TLS = must(transport.TLSInfo{TrustedCAFile: *cacert, CertFile: *cert, KeyFile: *key}.ClientConfig())
	}
	client := must(clientv3.New(config))
	must(client.Get(ctx, "none"))
	return client
}

// watch returns the responses for a prefix, after the member has confirmed the watch.
func watch(client *clientv3.Client, prefix string) clientv3.WatchChan {
	responses := client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
	events(responses)
	return responses
}

// events returns the events of the next response.
func events(responses clientv3.WatchChan) []*clientv3.Event {
	response, isOpen := <-responses
	if !isOpen || response.Err() != nil {
		log.Fatal("a watch has ended: ", response.Err())
	}
	return response.Events
}

func main() {
	flag.Parse()
	load := map[string]func() []time.Duration{"kubernetes": kubernetes, "watch": watchBesideReaders}[flag.Arg(0)]
	if load == nil || *count < 1 {
		log.Fatal("give --count, and kubernetes or watch")
	}
	took := load()
	slices.Sort(took)
	ms := func(at int) float64 { return took[at].Seconds() * 1000 }
	n := len(took)
	fmt.Printf(`{"count": %d, "p50": %g, "p99": %g, "worst": %g}`+"\n", n, ms(n/2), ms(n*99/100), ms(n-1))
}
