// Package embed stands in for the package of etcd with which the tests of Kubernetes start a server.
//
// It has the names that those tests use. Instead of starting a server, it requests a new cluster at the addresses
// in ETCD_ENDPOINTS. The flags of its members are fixed, so that the configuration is ignored.
package embed

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

type Config struct {
	Name, Dir, InitialCluster                                                string
	ListenPeerUrls, AdvertisePeerUrls, ListenClientUrls, AdvertiseClientUrls []url.URL
	UnsafeNoFsync                                                            bool
	WatchProgressNotifyInterval                                              time.Duration
	ZapLoggerBuilder                                                         any
	ClientTLSInfo                                                            plaintext
}

type plaintext struct{}

func (plaintext) ClientConfig() (*tls.Config, error) { return nil, nil }

func NewConfig() *Config { return &Config{} }

func NewZapLoggerBuilder(any) any { return nil }

func (*Config) InitialClusterFromName(string) string { return "" }

// Etcd is the cluster of running members.
type Etcd struct {
	Server *Server
	errors chan error
}

type Server struct{ urls []string }

// StartEtcd replaces the cluster by a new one, so that each test has a store of its own.
func StartEtcd(*Config) (*Etcd, error) {
	answer, err := http.Get(os.Getenv("ETCD_CONTROL") + "/renew")
	if err != nil {
		return nil, err
	}
	answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("starting a new cluster: %s", answer.Status)
	}
	var urls []string
	for _, address := range strings.Split(os.Getenv("ETCD_ENDPOINTS"), ",") {
		urls = append(urls, "http://"+address)
	}
	return &Etcd{&Server{urls}, make(chan error)}, nil
}

func (e *Etcd) Close() { close(e.errors) }

func (e *Etcd) Err() <-chan error { return e.errors }

func (s *Server) ReadyNotify() <-chan struct{} {
	ready := make(chan struct{})
	close(ready)
	return ready
}

func (s *Server) Stop() {}

func (s *Server) Cluster() *Server { return s }

func (s *Server) ClientURLs() []string { return s.urls }
