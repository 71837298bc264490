package main

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
)

type object = map[string]any

var firstKey, allKeys = []byte(storedKey(0)), object{"key": []byte{0}, "range_end": []byte{0}}

var httpLoads = map[string]methodLoad{
	"json-put":         post(0, "kv/put", object{"key": firstKey, "value": []byte(filler[:256])}, `"revision"`, 1),
	"json-get":         post(100, "kv/range", object{"key": firstKey}, `"value"`, 1),
	"json-list-100":    post(100, "kv/range", allKeys, `"value"`, 100),
	"lease-grant-json": post(0, "lease/grant", object{"TTL": ttlSeconds}, `"ID"`, 1),
	"health":           {callers: 1, operation: fetch("GET", "/health", nil, `"true"`, 1)},
	"metrics":          {callers: 1, operation: fetch("GET", "/metrics", nil, "\netcd_server_has_leader 1", 1)},
}

// httpClient keeps its connections. It asks for no compression, so that the servers do the same work.
var httpClient = http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 16, DisableCompression: true}}

func post(keys int, path string, request object, text string, times int) methodLoad {
	send := fetch("POST", "/v3/"+path, must(json.Marshal(request)), text, times)
	return methodLoad{callers: 16, keys: keys, bytes: 500, operation: send}
}

// fetch checks how often a text occurs in each response. Parsing it would take longer than the server does.
func fetch(method, path string, body []byte, text string, times int) operation {
	return func(c *caller, ctx context.Context) {
		response := must(httpClient.Do(must(http.NewRequestWithContext(ctx, method, *endpoint+path, bytes.NewReader(body)))))
		defer response.Body.Close()
		expect("the status", response.StatusCode, http.StatusOK)
		c.received.Reset()
		must(c.received.ReadFrom(response.Body))
		expect(text, bytes.Count(c.received.Bytes(), []byte(text)), times)
	}
}
