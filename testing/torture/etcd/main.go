// Command etcd runs several of etcd's Go clients against a cluster, and records a history for testing/lincheck.
//
//	etcd -endpoints 127.0.0.1:2379,127.0.0.1:22379 -prefix run-1/ -history history.jsonl
//
// It prints "connected" when the clients run, and stops them when its standard input closes. Each line of input
// replaces the endpoints. Use a test cluster: the program compacts its history, and must be its only writer.
//
// With -pods, it runs a constant load instead, and checks the results itself: see pods.go.
package main

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// pinnedClients is the number of clients that use one server each, even while it is isolated. One more uses all.
const pinnedClients = 3

func main() {
	endpoints := flag.String("endpoints", "", "addresses of the servers, separated by commas")
	prefix := flag.String("prefix", "torture/", "prefix of all keys; no key may have it yet")
	path := flag.String("history", "", "file to write")
	seed := flag.Uint64("seed", 0, "seed of the random calls")
	pods := flag.Bool("pods", false, "update and watch pods, without a history")
	flag.Parse()
	if *pods && *endpoints != "" {
		runPods(strings.Split(*endpoints, ","))
		return
	}
	if *endpoints == "" || *prefix == "" || *path == "" {
		flag.Usage()
		os.Exit(2)
	}
	must(torture(*endpoints, *prefix, *path, *seed))
}

func torture(endpoints, prefix, path string, seed uint64) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	h := newHistory(file)
	clients := make([]*clientv3.Client, pinnedClients+1)
	for number := range clients {
		if clients[number], err = connect(number, endpointsOf(number, endpoints), h); err != nil {
			return err
		}
	}
	stop := make(chan struct{})
	go func() {
		defer close(stop)
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			for number, client := range clients {
				client.SetEndpoints(endpointsOf(number, lines.Text())...)
			}
		}
	}()
	r := run{history: h, prefix: prefix, stop: stop, ended: make(chan struct{})}
	err = r.execute(clients[pinnedClients], clients, seed, func() { fmt.Println("connected") })
	return errors.Join(err, h.flush(), file.Close())
}

func endpointsOf(client int, list string) []string {
	endpoints := strings.Split(list, ",")
	if client < pinnedClients {
		return []string{endpoints[client%len(endpoints)]}
	}
	return endpoints
}
