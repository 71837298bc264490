// Command speed measures etcd's Go client for the benchmark: speed <endpoint> <put|get> <in flight> <calls>.
// It prints the seconds of the whole run, and the median of one call in milliseconds.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func number(text string) int {
	value, err := strconv.Atoi(text)
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	endpoint, method, inFlight, calls := os.Args[1], os.Args[2], number(os.Args[3]), number(os.Args[4])
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	value := strings.Repeat("v", 100)
	call := func() error {
		if method == "get" {
			_, err := client.Get(context.Background(), "clients")
			return err
		}
		_, err := client.Put(context.Background(), "clients", value)
		return err
	}
	if err := call(); err != nil {
		log.Fatal(err)
	}
	took := make([]time.Duration, calls)
	started := time.Now()
	var workers sync.WaitGroup
	for worker := range inFlight {
		workers.Go(func() {
			for at := worker; at < calls; at += inFlight {
				begun := time.Now()
				if err := call(); err != nil {
					log.Fatal(err)
				}
				took[at] = time.Since(begun)
			}
		})
	}
	workers.Wait()
	seconds := time.Since(started).Seconds()
	slices.Sort(took)
	fmt.Println(seconds, took[calls/2].Seconds()*1000)
}
