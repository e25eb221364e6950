package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A watch collects the responses to one call of Watch.
type watch struct {
	// request is a get of the watched keys, at the first revision.
	request  clientv3.Op
	previous bool
	events   []*clientv3.Event
	batches  []object
	// through is the revision up to which the server claims to have sent all events.
	through int64
}

// receive watches until ctx ends, or until it has received the last revision of the run.
func (r *run) receive(ctx context.Context, client *clientv3.Client, w *watch) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	from := w.request.Rev()
	for {
		options := []clientv3.OpOption{clientv3.WithRange(string(w.request.RangeBytes())), clientv3.WithRev(from)}
		if w.previous {
			options = append(options, clientv3.WithPrevKV())
		}
		last, open := r.drain(client.Watch(ctx, string(w.request.KeyBytes()), options...), w)
		switch {
		case open || ctx.Err() != nil:
			return nil
		case from < last.CompactRevision && last.CompactRevision <= r.start:
			// The compacted revisions are older than the run, so they have none of its events.
			from = last.CompactRevision
		default:
			return fmt.Errorf("a watch from revision %d was canceled: %v", from, last.Err())
		}
	}
}

// drain returns the last response, and whether the channel is still open.
func (r *run) drain(responses clientv3.WatchChan, w *watch) (last clientv3.WatchResponse, open bool) {
	ended, end := r.ended, int64(-1)
	for end < 0 || w.through < end {
		select {
		case <-ended:
			ended, end = nil, r.end
		case response, open := <-responses:
			if !open || response.Err() != nil {
				return response, false
			}
			w.through = response.Header.Revision
			if count := len(response.Events); count > 0 {
				w.through = response.Events[count-1].Kv.ModRevision
			}
			w.events = append(w.events, response.Events...)
			w.batches = append(w.batches, object{"events": each(response.Events, eventJSON), "through": w.through})
		}
	}
	return last, true
}

func (r *run) addWatch(w *watch) {
	r.history.add("watch", object{
		"keys": keysJSON(string(w.request.KeyBytes()), string(w.request.RangeBytes())),
		"from": w.request.Rev(), "previous": w.previous, "batches": append([]object{}, w.batches...),
	})
}

// watchAll watches all keys of the run until its end.
func (r *run) watchAll(ctx context.Context, client *clientv3.Client, from int64) (*watch, error) {
	w := &watch{request: clientv3.OpGet(r.prefix, clientv3.WithPrefix(), clientv3.WithRev(from)), previous: true}
	err := r.receive(ctx, client, w)
	if err == nil && ctx.Err() != nil {
		err = fmt.Errorf("a watch from revision %d is stuck at revision %d", from, w.through)
	}
	return w, err
}

// watchBriefly watches some keys from a random revision, and requests a progress notification meanwhile.
func (r *run) watchBriefly(client *clientv3.Client, random *rand.Rand) error {
	duration := time.Duration(100+random.IntN(1400)) * time.Millisecond
	ctx, cancel := context.WithTimeout(context.Background(), duration)
	defer cancel()
	key, end := r.randomRange(random)
	from := clientv3.WithRev(r.knownRevision(random) + 1)
	w := &watch{request: clientv3.OpGet(key, end, from), previous: random.IntN(2) == 0}
	// A request that fails only means that there is no notification to check.
	progress := time.AfterFunc(duration/2, func() { _ = client.RequestProgress(ctx) })
	defer progress.Stop()
	err := r.receive(ctx, client, w)
	r.addWatch(w)
	return err
}
