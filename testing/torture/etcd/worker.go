package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A worker makes random calls, one at a time.
type worker struct {
	*run
	client *clientv3.Client
	random *rand.Rand
	// lease is the lease of some of the worker's puts, or NoLease.
	lease clientv3.LeaseID
	// seen has the last version of each key that the worker has read, so that many compares succeed.
	seen map[string]*mvccpb.KeyValue
}

func (w *worker) step() error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	var err error
	switch n := w.random.IntN(100); {
	case n < 25:
		err = w.do(ctx, w.put(w.randomKey()))
	case n < 31:
		err = w.do(ctx, w.delete(w.randomKey()))
	case n < 34:
		err = w.do(ctx, w.delete(w.randomRange(w.random)))
	case n < 60:
		err = w.do(ctx, w.txn(w.random.Perm(keyCount)))
	case n < 82:
		err = w.do(ctx, w.get())
	case n < 94:
		err = w.do(ctx, w.get(clientv3.WithRev(w.knownRevision(w.random))))
	default:
		err = w.changeLease(ctx)
	}
	if isLeaseNotFound(err) {
		w.lease = clientv3.NoLease
	}
	return err
}

func (w *worker) do(ctx context.Context, op clientv3.Op) error {
	result, err := w.client.Do(ctx, op)
	if err == nil && op.IsGet() && op.Rev() == 0 {
		w.observe(result.Get().Header.Revision)
		for _, kv := range result.Get().Kvs {
			w.seen[string(kv.Key)] = kv
		}
	}
	return err
}

func (w *worker) oneIn(n int) bool {
	return w.random.IntN(n) == 0
}

func (w *worker) randomKey() string {
	return w.key(w.random.IntN(keyCount))
}

func (w *worker) put(key string) clientv3.Op {
	var options []clientv3.OpOption
	if w.oneIn(2) {
		options = append(options, clientv3.WithPrevKV())
	}
	if w.oneIn(4) {
		options = append(options, clientv3.WithLease(w.lease))
	}
	return clientv3.OpPut(key, w.uniqueValue(), options...)
}

func (w *worker) delete(key string, options ...clientv3.OpOption) clientv3.Op {
	if w.oneIn(2) {
		options = append(options, clientv3.WithPrevKV())
	}
	return clientv3.OpDelete(key, options...)
}

func (w *worker) get(options ...clientv3.OpOption) clientv3.Op {
	if w.oneIn(3) {
		return clientv3.OpGet(w.randomKey(), options...)
	}
	if w.oneIn(3) {
		options = append(options, clientv3.WithLimit(1+w.random.Int64N(4)))
	}
	if w.oneIn(4) {
		options = append(options, clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend))
	}
	if w.oneIn(3) {
		return clientv3.OpGet(w.prefix, append(options, clientv3.WithPrefix())...)
	}
	key, end := w.randomRange(w.random)
	return clientv3.OpGet(key, append(options, end)...)
}

// txn returns a transaction that writes only to the keys with these numbers, and to each at most once, as etcd requires.
func (w *worker) txn(writable []int) clientv3.Op {
	compares := []clientv3.Cmp{w.compare(w.key(writable[0]))}
	if w.oneIn(4) {
		compares = append(compares, w.compare(w.randomKey()))
	}
	then, otherwise := w.branch(writable), w.branch(writable)
	if len(then)+len(otherwise) == 0 {
		// etcd treats a transaction without steps as serializable, so its compares can see a stale state.
		then = append(then, w.get())
	}
	return clientv3.OpTxn(compares, then, otherwise)
}

func (w *worker) branch(writable []int) []clientv3.Op {
	var ops []clientv3.Op
	for i, number := range writable[:min(len(writable), w.random.IntN(5))] {
		switch n := w.random.IntN(10); {
		case n < 4:
			ops = append(ops, w.put(w.key(number)))
		case n < 5:
			ops = append(ops, w.delete(w.key(number)))
		case n < 9:
			ops = append(ops, w.get())
		case i > 0:
			return append(ops, w.txn(writable[i:]))
		}
	}
	return ops
}

func (w *worker) compare(key string) clientv3.Cmp {
	seen := w.seen[key]
	if seen == nil {
		seen = &mvccpb.KeyValue{}
	}
	relation := []string{"=", "=", "!=", "<", ">"}[w.random.IntN(5)]
	switch w.random.IntN(4) {
	case 0:
		return clientv3.Compare(clientv3.Version(key), relation, seen.Version)
	case 1:
		return clientv3.Compare(clientv3.CreateRevision(key), relation, seen.CreateRevision)
	case 2:
		return clientv3.Compare(clientv3.ModRevision(key), relation, seen.ModRevision)
	default:
		return clientv3.Compare(clientv3.Value(key), relation, string(seen.Value))
	}
}

// changeLease grants a lease, or renews, revokes or abandons the one that the worker has.
func (w *worker) changeLease(ctx context.Context) error {
	lease := w.lease
	switch {
	case lease == clientv3.NoLease:
		granted, err := w.client.Grant(ctx, 1+w.random.Int64N(2))
		if err == nil {
			w.lease = granted.ID
		}
		return err
	case w.oneIn(2):
		_, err := w.client.KeepAliveOnce(ctx, lease)
		return err
	case w.oneIn(2):
		w.lease = clientv3.NoLease
		_, err := w.client.Revoke(ctx, lease)
		return err
	default:
		// No other call writes to this key, so it is still there when the lease expires.
		w.lease = clientv3.NoLease
		key := fmt.Sprintf("%sleased/%x", w.prefix, lease)
		return w.do(ctx, clientv3.OpPut(key, w.uniqueValue(), clientv3.WithLease(lease)))
	}
}
