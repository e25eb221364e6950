// Command kubernetes runs a Kubernetes control plane on three raftmap servers, kills their leader at an interval, and
// checks what the clients of Kubernetes see.
//
//	kubernetes --raftmap target/release/raftmap --duration 2m
//
// It needs Linux, and kube-apiserver, kube-controller-manager and kube-scheduler on PATH. It exits with 1 if a check
// fails or the run is interrupted, and then keeps the logs.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

type options struct {
	raftmap    string
	apiServers int
	nodes      int
	duration   time.Duration
	killEvery  time.Duration
	firstPort  int
}

func main() {
	var o options
	flag.StringVar(&o.raftmap, "raftmap", os.Getenv("RAFTMAP_BIN"), "the raftmap program; also RAFTMAP_BIN")
	flag.IntVar(&o.apiServers, "api-servers", 3, "number of API servers")
	flag.IntVar(&o.nodes, "nodes", 1000, "number of simulated nodes")
	flag.DurationVar(&o.duration, "duration", time.Hour, "duration of the load, after all nodes have registered")
	flag.DurationVar(&o.killEvery, "kill-every", 10*time.Second, "interval between kills of the leader; 0 for none")
	flag.IntVar(&o.firstPort, "first-port", 24000, "first of the loopback ports: 9 for raftmap, then 1 per API server")
	flag.Parse()
	if o.raftmap == "" || o.apiServers < 1 || o.nodes < 1 || o.duration <= 0 || o.killEvery < 0 || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := torture(o); err != nil {
		fmt.Fprintln(os.Stderr, "FAILED:", err)
		os.Exit(1)
	}
	fmt.Println("all checks passed")
}

func torture(o options) error {
	dir, err := os.MkdirTemp("", "raftmap-kubernetes-")
	if err != nil {
		return err
	}
	fmt.Println("logs and data:", dir)
	ctx, release := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer release()
	if err := execute(ctx, o, dir); err != nil {
		return fmt.Errorf("%w\nlogs, data and history are kept in %s", err, dir)
	}
	return os.RemoveAll(dir)
}
