package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// The requests are those of Patroni 4.1 (patroni/dcs/etcd3.py), for databases whose WAL position keeps changing.
const (
	patroniClusters = 10
	patroniNodes    = 3    // in each cluster
	patroniTTL      = 3600 // outlasts the turns of the other servers
	patroniBytes    = 200  // of a node's description, or of the leader's status
	patroniSteps    = 2*patroniNodes + 2
)

var gateways = flag.String("gateways", "", "the members' HTTPS URLs for JSON, separated by commas")

// A jsonResponse has the fields that are checked, of all methods.
type jsonResponse struct {
	Header             struct{ Revision string }
	Token, ID, TTL     string
	Succeeded, Created bool
	Kvs, Members       []object
	Events             []struct{ Kv object }
	Result             *jsonResponse
}

// A jsonConnection is an HTTP/1.1 connection that stays open.
type jsonConnection struct {
	socket        *tls.Conn
	reader        *bufio.Reader
	authorization string
}

func dialGateway(url, authorization string) *jsonConnection {
	config := must(transport.TLSInfo{TrustedCAFile: *cacert, CertFile: *cert, KeyFile: *key}.ClientConfig())
	config.NextProtos = []string{"http/1.1"}
	socket := must(tls.Dial("tcp", strings.TrimPrefix(url, "https://"), config))
	return &jsonConnection{socket, bufio.NewReader(socket), authorization}
}

// post sends the head and the body in separate writes, as urllib3 does. It returns the body of the response.
func (c *jsonConnection) post(path string, request object) io.Reader {
	body := must(json.Marshal(request))
	must(0, c.socket.SetDeadline(time.Now().Add(deadline)))
	must(fmt.Fprintf(c.socket, "POST /v3/%s HTTP/1.1\r\nHost: %s\r\nAccept-Encoding: identity\r\nContent-Length: %d\r\n"+
		"user-agent: Patroni/4.1.6 Python/3.11.2 Linux\r\n%sContent-Type: application/json\r\n\r\n",
		path, c.socket.RemoteAddr(), len(body), c.authorization))
	must(c.socket.Write(body))
	response := must(http.ReadResponse(c.reader, nil))
	expect("the status of "+path, response.StatusCode, http.StatusOK)
	return response.Body
}

func (c *jsonConnection) call(path string, request object) (response jsonResponse) {
	must(0, json.Unmarshal(must(io.ReadAll(c.post(path, request))), &response))
	return response
}

// A patroniNode has a token, a lease, a connection for its requests, and another for the watch of its cluster.
type patroniNode struct {
	*jsonConnection
	lease   string
	watcher *jsonConnection
	events  *json.Decoder
}

func (n *patroniNode) watched() *jsonResponse {
	var line jsonResponse
	must(0, n.watcher.socket.SetDeadline(time.Now().Add(deadline)))
	must(0, n.events.Decode(&line))
	expect("the watch has a result", line.Result != nil, true)
	return line.Result
}

type patroniCluster struct {
	sync.Mutex
	prefix       string
	nodes        []*patroniNode
	steps        int
	syncRevision string
}

func (c *patroniCluster) allKeys() object {
	return object{"key": []byte(c.prefix), "range_end": []byte(clientv3.GetPrefixRangeEnd(c.prefix))}
}

func (c *patroniCluster) addNode(url string) {
	node := &patroniNode{jsonConnection: dialGateway(url, "")}
	name, password, _ := strings.Cut(*user, ":")
	token := node.call("auth/authenticate", object{"name": name, "password": password}).Token
	node.authorization = "authorization: " + token + "\r\n"
	node.lease = node.call("lease/grant", object{"TTL": patroniTTL}).ID
	node.watcher = dialGateway(url, node.authorization)
	node.events = json.NewDecoder(node.watcher.post("watch", object{"create_request": c.allKeys()}))
	expect("the watch is created", node.watched().Created, true)
	c.nodes = append(c.nodes, node)
}

func (c *patroniCluster) put(name string) object {
	return object{"key": []byte(c.prefix + name), "value": []byte(filler[:patroniBytes])}
}

// awaitEvents waits until each node has the event of a write.
func (c *patroniCluster) awaitEvents(written jsonResponse) {
	for _, node := range c.nodes {
		events := node.watched().Events
		expect("the events", len(events), 1)
		expect("the event's revision", events[0].Kv["mod_revision"].(string), written.Header.Revision)
	}
}

// step sends the next request of a cycle. Each node renews its lease and writes its key, and the leader writes
// the status. The cycle ends with one of the requests that Patroni sends only now and then.
func (c *patroniCluster) step() {
	c.Lock()
	defer c.Unlock()
	cycle, step, leader := c.steps/patroniSteps, c.steps%patroniSteps, c.nodes[0]
	c.steps++
	switch node := c.nodes[step/2%patroniNodes]; {
	case step < 2*patroniNodes && step%2 == 0:
		renewed := node.call("lease/keepalive", object{"ID": node.lease}).Result
		expect("the lease is renewed", renewed != nil && renewed.TTL == fmt.Sprint(patroniTTL), true)
	case step < 2*patroniNodes:
		put := c.put(fmt.Sprint("members/node", step/2))
		put["lease"] = node.lease
		c.awaitEvents(node.call("kv/put", put))
	case step == 2*patroniNodes:
		c.awaitEvents(leader.call("kv/put", c.put("status")))
	case cycle%3 == 0:
		put := c.put("sync")
		compare := object{"target": "MOD", "mod_revision": c.syncRevision, "key": put["key"]}
		written := leader.call("kv/txn", object{"compare": []object{compare}, "success": []object{{"request_put": put}}})
		expect("the transaction succeeds", written.Succeeded, true)
		c.syncRevision = written.Header.Revision
		c.awaitEvents(written)
	case cycle%3 == 1:
		request := c.allKeys()
		request["serializable"] = true
		expect("the keys", len(leader.call("kv/range", request).Kvs), patroniNodes+2)
	default:
		expect("the members", len(leader.call("cluster/member/list", object{}).Members), len(endpoints()))
	}
}

func pacedPatroni([]*clientv3.Client) numbered {
	urls, clusters := strings.Split(*gateways, ","), make([]*patroniCluster, patroniClusters)
	for at := range clusters {
		cluster := &patroniCluster{prefix: fmt.Sprintf("/service/database%d/", at), syncRevision: "0"}
		for node := range patroniNodes {
			cluster.addNode(urls[(at+node)%len(urls)])
		}
		for range patroniSteps + at { // creates the keys, and leaves the clusters at different steps
			cluster.step()
		}
		clusters[at] = cluster
	}
	return func(_ context.Context, number int) { clusters[number%len(clusters)].step() }
}
