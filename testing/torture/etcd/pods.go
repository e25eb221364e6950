package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// The load of -pods, with the calls of a Kubernetes API server.
const (
	podCount         = 5000
	podBytes         = 4096
	namespaces       = 1000
	podWriters       = 50
	updatesPerSecond = 300
	compactInterval  = 5 * time.Minute
	podCallTimeout   = 10 * time.Second
	// Shorter than the minute for which the caller waits.
	catchUpTimeout = 45 * time.Second
)

type pod struct {
	key string
	// The last acknowledged write, and whether one without a response may follow it.
	revision  int64
	uncertain bool
	// The version in the last event.
	watched atomic.Int64
}

type podLoad struct {
	client *clientv3.Client
	pods   map[string]*pod
	// Of the events that are written now.
	lease atomic.Int64
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func namespace(number int) string { return fmt.Sprintf("/registry/pods/%04d/", number%namespaces) }

// runPods updates and watches pods until the standard input closes. For each event, it prints the microseconds since
// its request. It exits with 1 if a write or an event is lost.
func runPods(endpoints []string) {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	must(err)
	l := &podLoad{client: client, pods: map[string]*pod{}}
	shares := make([][]*pod, podWriters)
	for number := range podCount {
		p := &pod{key: fmt.Sprint(namespace(number), number)}
		l.pods[p.key], shares[number%podWriters] = p, append(shares[number%podWriters], p)
	}
	start := l.list().Header.Revision
	fmt.Println("connected")
	for number := range namespaces {
		go l.watch(namespace(number), start)
	}
	go l.maintain()
	running, stop := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	ticks := time.Tick(time.Second / updatesPerSecond)
	for _, share := range shares {
		writers.Go(func() {
			for turn := 0; running.Err() == nil; turn++ {
				<-ticks
				must(l.update(share[turn%len(share)], turn%10 == 0))
			}
		})
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	must(err)
	stop()
	writers.Wait()
	must(l.verify())
}

func (l *podLoad) list() *clientv3.GetResponse {
	ctx, cancel := context.WithTimeout(context.Background(), catchUpTimeout)
	defer cancel()
	listed, err := l.client.Get(ctx, "/registry/pods/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	must(err)
	return listed
}

func (l *podLoad) update(p *pod, withEvent bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), podCallTimeout)
	defer cancel()
	value := make([]byte, podBytes)
	rand.Read(value[:podBytes/2])
	binary.BigEndian.PutUint64(value, uint64(time.Now().UnixMicro()))
	done, err := l.client.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(p.key), "=", p.revision)).
		Then(clientv3.OpPut(p.key, string(value))).Else(clientv3.OpGet(p.key)).Commit()
	switch {
	case err != nil:
		p.uncertain = true
	case done.Succeeded:
		p.revision, p.uncertain = done.Header.Revision, false
	default:
		found := done.Responses[0].GetResponseRange().Kvs
		if !p.uncertain || len(found) == 0 || found[0].ModRevision < p.revision {
			return fmt.Errorf("%s is no longer at the acknowledged revision %d", p.key, p.revision)
		}
		p.revision, p.uncertain = found[0].ModRevision, false
	}
	if lease := clientv3.LeaseID(l.lease.Load()); withEvent && lease != 0 {
		// Nothing reads it, so its failure does not matter. The disk space shows whether it expires.
		_, _ = l.client.Put(ctx, "/registry/events/"+rand.Text(), string(value[:400]), clientv3.WithLease(lease))
	}
	return nil
}

// watch checks that the versions of each pod arrive one by one.
func (l *podLoad) watch(prefix string, revision int64) {
	for ; ; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(context.Background()))
		from := clientv3.WithRev(revision + 1)
		for response := range l.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), from) {
			if response.CompactRevision != 0 {
				must(fmt.Errorf("the watch of %s has fallen behind a compaction", prefix))
			}
			for _, event := range response.Events {
				if last := l.pods[string(event.Kv.Key)].watched.Swap(event.Kv.Version); event.Kv.Version != last+1 {
					must(fmt.Errorf("%s: version %d arrived after %d", event.Kv.Key, event.Kv.Version, last))
				}
				revision = event.Kv.ModRevision
				fmt.Println(time.Now().UnixMicro() - int64(binary.BigEndian.Uint64(event.Kv.Value)))
			}
		}
		cancel()
	}
}

// maintain gets new leases for events, and compacts what is older than the interval. A call that fails is made again.
func (l *podLoad) maintain() {
	var marked time.Time
	var mark int64
	for ; ; time.Sleep(10 * time.Second) {
		ctx, cancel := context.WithTimeout(context.Background(), podCallTimeout)
		if granted, err := l.client.Grant(ctx, 120); err == nil {
			l.lease.Store(int64(granted.ID))
			if time.Since(marked) > compactInterval {
				if mark != 0 {
					_, _ = l.client.Compact(ctx, mark)
				}
				marked, mark = time.Now(), granted.Revision
			}
		}
		cancel()
	}
}

// verify checks that the store has each acknowledged write, and the watches each stored one.
func (l *podLoad) verify() error {
	deadline := time.Now().Add(catchUpTimeout)
	for _, stored := range l.list().Kvs {
		p := l.pods[string(stored.Key)]
		if stored.ModRevision >= p.revision {
			p.revision = 0
		}
		for p.watched.Load() < stored.Version {
			if time.Now().After(deadline) {
				return fmt.Errorf("%s: version %d has no event", p.key, stored.Version)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	for _, p := range l.pods {
		if p.revision != 0 {
			return fmt.Errorf("%s: revision %d is lost", p.key, p.revision)
		}
	}
	return nil
}
