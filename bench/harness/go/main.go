// Command bench-load sends loads through etcd's Go client: bench-load [flags] <load>.
// It prints JSON: the number of its measurements, their p50, p99 and maximum in milliseconds, and the CPU time
// of the members for each in microseconds. Any failed request ends it. scripts/peers.sh builds it in the module
// of tests/system/ecosystem/go.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// deadline is the longest time that a Kubernetes API server allows for a write. gRPC sends the remaining time
// in a header of each call, so no two calls have the same headers.
const deadline = 34 * time.Second

var (
	endpoint = flag.String("endpoint", "", "the members' client URLs, separated by commas")
	turns    = flag.Bool("turns", false, "measure again for each line of the input, on the same connections")
	cacert   = flag.String("cacert", "", "the CA of the member's certificate")
	cert     = flag.String("cert", "", "the client's certificate")
	key      = flag.String("key", "", "the client's key")
	user     = flag.String("user", "", "NAME:PASSWORD, to authenticate with a token")
	count    = flag.Int("count", 0, "the number of operations or events")
	methods  = flag.String("methods", "", "the gRPC methods that the load must call, separated by spaces")

	storedKeys  = flag.Int("keys", 0, "the keys of a load that walks the store")
	storedBytes = flag.Int("bytes", 0, "the size of their values")

	ctx    = context.Background()
	filler = strings.Repeat("v", 500_000)
)

// A load prepares its connections and keys, and returns the part that is measured. That part returns the
// duration of each operation.
type load func() func() []time.Duration

// prepareAgain replaces the data that a measurement has used up. Most loads do not need it.
var prepareAgain func()

var loads = map[string]load{
	"paced-writes":         paced(pacedWrites),
	"paced-gets":           paced(pacedGets),
	"paced-events":         paced(pacedEvents),
	"paced-renewals":       paced(pacedRenewals),
	"paced-probes":         paced(pacedProbes),
	"paced-patroni":        paced(pacedPatroni),
	"kubernetes":           kubernetes(0, false),
	"kubernetes-deadlines": kubernetes(deadline, false),
	"kubernetes-kubeadm":   kubernetes(deadline, true),
	"nodes":                nodeLeases,
	"watch":                watchBesideReaders,
	"get":                  small(1000, (*caller).get),
	"put":                  small(1000, (*caller).put),
	"read-txn":             small(100, (*caller).readInTransaction),
	"write-txn":            small(100, (*caller).writeInTransaction),
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func endpoints() []string {
	return strings.Split(*endpoint, ",")
}

// connect returns clients with a connection each, to the members in turn, after the handshake and the login.
func connect(number int, options ...grpc.DialOption) []*clientv3.Client {
	config := clientv3.Config{DialOptions: options}
	config.Username, config.Password, _ = strings.Cut(*user, ":")
	if *cacert != "" {
		config.TLS = must(transport.TLSInfo{TrustedCAFile: *cacert, CertFile: *cert, KeyFile: *key}.ClientConfig())
	}
	clients := make([]*clientv3.Client, number)
	for at := range clients {
		config.Endpoints = []string{endpoints()[at%len(endpoints())]}
		clients[at] = must(clientv3.New(config))
		timed(deadline, func(ctx context.Context) { must(clients[at].Get(ctx, "small/none")) })
	}
	return clients
}

// timed runs an operation with a timeout, or without one if that is 0, and returns its duration.
func timed(timeout time.Duration, operation func(context.Context)) time.Duration {
	started, limited := time.Now(), ctx
	if timeout != 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	operation(limited)
	return time.Since(started)
}

// inParallel runs numbered workers, and returns the durations of all.
func inParallel(workers int, work func(number int) []time.Duration) []time.Duration {
	took := make([][]time.Duration, workers)
	var running sync.WaitGroup
	for number := range workers {
		running.Go(func() { took[number] = work(number) })
	}
	running.Wait()
	return slices.Concat(took...)
}

// watch returns the responses for a prefix, after the member has confirmed the watch. The options are those
// of a Kubernetes API server.
func watch(client *clientv3.Client, prefix string) clientv3.WatchChan {
	responses := client.Watch(clientv3.WithRequireLeader(ctx), prefix,
		clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithProgressNotify(), clientv3.WithCreatedNotify())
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
	prepare := loads[flag.Arg(0)]
	if prepare == nil || *count < 1 {
		log.Fatal("give --count, and one of the loads ", slices.Sorted(maps.Keys(loads)))
	}
	measure := prepare()
	log.Print("the measurement begins") // a profiler can start here
	settledCPUTime()
	report(measure)
	for input := bufio.NewScanner(os.Stdin); *turns && input.Scan(); {
		if prepareAgain != nil {
			prepareAgain()
			settledCPUTime()
		}
		report(measure)
	}
}

// report measures, and prints the result.
func report(measure func() []time.Duration) {
	workers, before := kernelWorkers(), cpuTime()
	started := time.Now()
	took := measure()
	seconds, used, n := time.Since(started).Seconds(), settledCPUTime()-before, len(took)
	for pid, now := range kernelWorkers() {
		used += now - workers[pid]
	}
	for _, method := range strings.Fields(*methods) {
		_, isCalled := called.Load(method)
		expect("the load calls "+method, isCalled, true)
	}
	slices.Sort(took)
	ms := func(at int) float64 { return took[at].Seconds() * 1000 }
	fmt.Printf(`{"count": %d, "seconds": %g, "p50": %g, "p99": %g, "worst": %g, "cpu": %g}`+"\n",
		n, seconds, ms(n/2), ms(n*99/100), ms(n-1), used.Seconds()*1e6/float64(n))
}
