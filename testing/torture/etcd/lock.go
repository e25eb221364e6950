package main

import (
	"context"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	sessionTTLSeconds = 2
	// lockTimeout is long enough for the session of a lost holder to expire.
	lockTimeout = 4 * time.Second
)

// lockOnce takes the lock, writes under it, and releases it. Each attempt has its own session, and so its own key:
// a delayed call of an earlier attempt cannot release the lock.
func (r *run) lockOnce(client *clientv3.Client, random *rand.Rand) error {
	ctx, cancel := context.WithTimeout(context.Background(), lockTimeout)
	defer cancel()
	session, err := concurrency.NewSession(client, concurrency.WithTTL(sessionTTLSeconds), concurrency.WithContext(ctx))
	if err != nil {
		return err
	}
	// Without renewals, the lease expires and releases the lock.
	defer session.Orphan()

	name := r.prefix + "lock"
	mutex := concurrency.NewMutex(session, name)
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	r.history.add("lock", object{"prefix": name + "/", "key": mutex.Key(), "revision": mutex.Header().Revision})
	put := clientv3.OpPut(r.prefix+"guarded", r.uniqueValue())
	if _, err := client.Txn(ctx).If(mutex.IsOwner()).Then(put).Commit(); err != nil {
		return err
	}
	switch n := random.IntN(100); {
	case n == 0:
		return nil
	case n < 50:
		return mutex.Unlock(ctx)
	default:
		return session.Close()
	}
}
