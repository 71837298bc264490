package main

import (
	"fmt"
	"log"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	readers     = 10
	rangeKeys   = 500 // with values of 10 kB: 5 MB
	putInterval = 20 * time.Millisecond
)

// watchBesideReaders returns the times from sending a put until its event arrives. The watch shares its
// connection with readers that repeat a large range. The puts have another connection.
func watchBesideReaders() func() []time.Duration {
	clients := connect(2)
	shared, writer := clients[0], clients[1]
	for number := range rangeKeys {
		must(writer.Put(ctx, fmt.Sprint("listed/", number), filler[:10_000]))
	}
	responses := watch(shared, "watched/")
	for range readers {
		go func() {
			for len(must(shared.Get(ctx, "listed/", clientv3.WithPrefix())).Kvs) == rangeKeys {
			}
			log.Fatal("a range lacks keys")
		}()
	}
	return func() []time.Duration { return eventDelays(writer, responses) }
}

func eventDelays(writer *clientv3.Client, responses clientv3.WatchChan) []time.Duration {
	started := time.Now()
	go func() {
		for range time.Tick(putInterval) {
			go func() { must(writer.Put(ctx, "watched/key", fmt.Sprint(time.Since(started).Nanoseconds()))) }()
		}
	}()
	var delays []time.Duration
	for len(delays) < *count {
		for _, event := range events(responses) {
			sent := time.Duration(must(strconv.ParseInt(string(event.Kv.Value), 10, 64)))
			delays = append(delays, time.Since(started)-sent)
		}
	}
	return delays
}
