// The driver of etcd's Go client, as tests/system/ecosystem/quiet/libraries.py describes.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var clients = map[string]*clientv3.Client{}

func do(name, verb, key, value string) (answer string, err error) {
	ctx, client := context.Background(), clients[name]
	switch verb {
	case "connect":
		config := clientv3.Config{Endpoints: strings.Split(key, ",")}
		if value != "-" {
			config.Username, config.Password = "root", value
		}
		clients[name], err = clientv3.New(config)
	case "put":
		_, err = client.Put(ctx, key, value)
	case "get":
		found, err := client.Get(ctx, key)
		if err != nil || found.Count == 0 {
			return "", err
		}
		answer = string(found.Kvs[0].Value)
	case "watch":
		go watch(ctx, client, key)
	case "lease":
		err = lease(ctx, client, key, value)
	}
	return answer, err
}

func watch(ctx context.Context, client *clientv3.Client, key string) {
	for response := range client.Watch(ctx, key, clientv3.WithRev(1)) {
		for _, event := range response.Events {
			fmt.Println(string(event.Kv.Value))
		}
	}
	fmt.Println("broken watch")
}

func lease(ctx context.Context, client *clientv3.Client, key, value string) error {
	granted, err := client.Grant(ctx, 90)
	if err != nil {
		return err
	}
	renewals, err := client.KeepAlive(ctx, granted.ID)
	if err != nil {
		return err
	}
	go func() {
		for range renewals {
		}
		fmt.Println("broken lease")
	}()
	_, err = client.Put(ctx, key, value, clientv3.WithLease(granted.ID))
	return err
}

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if answer, err := do(words[0], words[1], words[2], words[3]); err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println("ok", answer)
		}
	}
}
