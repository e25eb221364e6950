package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	keyCount         = 12
	workersPerClient = 2
	// callsAfterStop is the number of calls that must succeed for each worker at the end, when all faults are over.
	callsAfterStop = 20

	callTimeout = time.Second
	// phaseTimeout limits each wait at the start and at the end of a run.
	phaseTimeout = 20 * time.Second
	// retryDelay is the pause after an error.
	retryDelay = 20 * time.Millisecond
)

// A run has the state that all clients share.
type run struct {
	history *history
	prefix  string
	// start is the revision before the first write.
	start int64
	// latest is the highest revision that a worker has read.
	latest atomic.Int64
	values atomic.Int64

	// stop is closed when the workers should finish.
	stop <-chan struct{}
	// end is the revision of the last write. It is set before ended is closed.
	end   int64
	ended chan struct{}
}

// execute runs all clients until stop is closed, and completes the history. It uses admin for the first and last calls.
func (r *run) execute(admin *clientv3.Client, clients []*clientv3.Client, seed uint64, onStarted func()) error {
	if err := retry(func(ctx context.Context) error { return r.begin(ctx, admin) }); err != nil {
		return fmt.Errorf("cannot start: %w", err)
	}
	watching, stopWatching := context.WithCancel(context.Background())
	defer stopWatching()
	var workers, watchers sync.WaitGroup
	seeds := rand.New(rand.NewPCG(seed, 0))
	newRandom := func() *rand.Rand { return rand.New(rand.NewPCG(seeds.Uint64(), 0)) }
	for _, client := range clients {
		for range workersPerClient {
			w := worker{run: r, client: client, random: newRandom(), seen: map[string]*mvccpb.KeyValue{}}
			workers.Go(func() { r.repeat(callsAfterStop, w.step) })
		}
		lockRandom, watchRandom := newRandom(), newRandom()
		workers.Go(func() { r.repeat(1, func() error { return r.lockOnce(client, lockRandom) }) })
		workers.Go(func() { r.repeat(0, func() error { return r.report(r.watchBriefly(client, watchRandom)) }) })
		watchers.Go(func() {
			w, err := r.watchAll(watching, client, 1)
			r.addWatch(w)
			_ = r.report(err)
		})
	}
	onStarted()
	r.compactEarlierRuns(admin)
	workers.Wait()

	if err := retry(func(ctx context.Context) error { return r.finish(ctx, admin) }); err != nil {
		return fmt.Errorf("cannot finish: %w", err)
	}
	close(r.ended)
	defer time.AfterFunc(phaseTimeout, stopWatching).Stop()
	all, err := r.watchAll(watching, admin, r.start+1)
	watchers.Wait()
	r.history.add("changes", object{"start": r.start, "events": each(all.events, eventJSON)})
	return err
}

func (r *run) begin(ctx context.Context, admin *clientv3.Client) error {
	found, err := admin.Get(ctx, r.prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	if found.Count > 0 {
		return fmt.Errorf("there are keys with the prefix %q already", r.prefix)
	}
	r.start = found.Header.Revision
	r.latest.Store(r.start)
	return nil
}

// compactEarlierRuns makes the servers remove rows during the faults, and keeps watches from revision 1 short.
func (r *run) compactEarlierRuns(admin *clientv3.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	// If this fails, the next run compacts more.
	_, _ = admin.Compact(ctx, r.start)
}

// finish deletes all keys, so that no expiring lease adds a revision to the next run. Its put gives every watcher of
// all keys an event at the last revision.
func (r *run) finish(ctx context.Context, admin *clientv3.Client) error {
	if _, err := admin.Delete(ctx, r.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV()); err != nil {
		return err
	}
	put, err := admin.Put(ctx, r.prefix+"end", r.uniqueValue())
	if err == nil {
		r.end = put.Header.Revision
	}
	return err
}

// repeat calls step until stop is closed, and then until it has succeeded count more times.
func (r *run) repeat(count int, step func() error) {
	succeeds := func() bool {
		err := step()
		if err != nil {
			time.Sleep(retryDelay)
		}
		return err == nil
	}
	for !r.isStopped() {
		succeeds()
	}
	for deadline := time.Now().Add(phaseTimeout); count > 0; {
		if succeeds() {
			count--
		} else if time.Now().After(deadline) {
			r.history.add("failure", "a client's calls still fail after the end of all faults")
			return
		}
	}
}

func (r *run) isStopped() bool {
	select {
	case <-r.stop:
		return true
	default:
		return false
	}
}

// report records an error that no fault explains, and returns it.
func (r *run) report(err error) error {
	if err != nil {
		r.history.add("failure", err.Error())
	}
	return err
}

// retry calls attempt until it succeeds, or until it fails in a way that no fault explains.
func retry(attempt func(context.Context) error) error {
	deadline := time.Now().Add(phaseTimeout)
	for {
		ctx, cancel := context.WithTimeout(context.Background(), phaseTimeout/4)
		err := attempt(ctx)
		cancel()
		if err == nil || !isTransient(err) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(retryDelay)
	}
}

func (r *run) key(number int) string {
	return fmt.Sprintf("%skey/%02d", r.prefix, number)
}

// randomRange returns the first key and the end of a range of up to six keys.
func (r *run) randomRange(random *rand.Rand) (string, clientv3.OpOption) {
	first := random.IntN(keyCount)
	return r.key(first), clientv3.WithRange(r.key(first + 1 + random.IntN(6)))
}

func (r *run) uniqueValue() string {
	return paddedValue(r.values.Add(1))
}

// padding sorts before all digits.
const padding = "."

// paddedValue is the value with a number. Every fourth one is large, up to 64 KiB.
func paddedValue(number int64) string {
	digits := strconv.FormatInt(number, 10)
	if number%4 != 0 {
		return digits
	}
	return digits + strings.Repeat(padding, 128<<(number/4%10)-len(digits))
}

func (r *run) observe(revision int64) {
	for latest := r.latest.Load(); latest < revision && !r.latest.CompareAndSwap(latest, revision); {
		latest = r.latest.Load()
	}
}

// knownRevision returns a revision of this run that exists. Half of them are recent, so a server that lags lacks them.
func (r *run) knownRevision(random *rand.Rand) int64 {
	latest := r.latest.Load()
	if random.IntN(2) == 0 {
		return max(r.start, latest-random.Int64N(3))
	}
	return r.start + random.Int64N(latest-r.start+1)
}
