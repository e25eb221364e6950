package main

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// connect returns a client that records its calls, including those that the package concurrency makes. Calls are
// recorded above the client's own retries, so a write that these apply twice is a violation.
func connect(number int, endpoints []string, h *history) (*clientv3.Client, error) {
	// gRPC's default delay between connection attempts is longer than most faults.
	reconnect := backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.5, MaxDelay: 300 * time.Millisecond}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints,
		Logger:    zap.NewNop(),
		DialOptions: []grpc.DialOption{
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 5 * time.Second}),
		},
	})
	if err != nil {
		return nil, err
	}
	r := recorder{number, h}
	client.KV = clientv3.NewKVFromKVClient(recordedKV{clientv3.RetryKVClient(client), r}, client)
	client.Lease = recordedLease{client.Lease, r}
	return client, nil
}

type recorder struct {
	client  int
	history *history
}

type response interface{ GetHeader() *pb.ResponseHeader }

// record makes a call of the KV service, and records it.
func record[R response](r recorder, operation object, call func() (R, error), convert func(R) object) (R, error) {
	start := r.history.now()
	result, err := call()
	r.history.addCall(r.client, start, object{"kv": operation}, err, func() object {
		return object{"kv": object{"revision": result.GetHeader().GetRevision(), "response": convert(result)}}
	})
	return result, err
}

type recordedKV struct {
	pb.KVClient
	recorder
}

func (kv recordedKV) Range(ctx context.Context, r *pb.RangeRequest, options ...grpc.CallOption) (*pb.RangeResponse, error) {
	call := func() (*pb.RangeResponse, error) { return kv.KVClient.Range(ctx, r, options...) }
	return record(kv.recorder, rangeJSON(r), call, rangeResponseJSON)
}

func (kv recordedKV) Put(ctx context.Context, r *pb.PutRequest, options ...grpc.CallOption) (*pb.PutResponse, error) {
	call := func() (*pb.PutResponse, error) { return kv.KVClient.Put(ctx, r, options...) }
	return record(kv.recorder, putJSON(r), call, putResponseJSON)
}

func (kv recordedKV) DeleteRange(
	ctx context.Context, r *pb.DeleteRangeRequest, options ...grpc.CallOption,
) (*pb.DeleteRangeResponse, error) {
	call := func() (*pb.DeleteRangeResponse, error) { return kv.KVClient.DeleteRange(ctx, r, options...) }
	return record(kv.recorder, deleteJSON(r), call, deleteResponseJSON)
}

func (kv recordedKV) Txn(ctx context.Context, r *pb.TxnRequest, options ...grpc.CallOption) (*pb.TxnResponse, error) {
	call := func() (*pb.TxnResponse, error) { return kv.KVClient.Txn(ctx, r, options...) }
	return record(kv.recorder, txnJSON(r), call, txnResponseJSON)
}

type recordedLease struct {
	clientv3.Lease
	recorder
}

func (l recordedLease) Grant(ctx context.Context, ttlSeconds int64) (*clientv3.LeaseGrantResponse, error) {
	start := l.history.now()
	result, err := l.Lease.Grant(ctx, ttlSeconds)
	l.history.addCall(l.client, start, object{"grant": ttlSeconds}, err, func() object {
		return object{"lease": object{"id": result.ID, "ttl_seconds": result.TTL}}
	})
	return result, err
}

func (l recordedLease) KeepAliveOnce(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseKeepAliveResponse, error) {
	start := l.history.now()
	result, err := l.Lease.KeepAliveOnce(ctx, id)
	l.history.addCall(l.client, start, object{"renew": id}, err, func() object {
		return object{"lease": object{"id": result.ID, "ttl_seconds": result.TTL}}
	})
	return result, err
}

func (l recordedLease) Revoke(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseRevokeResponse, error) {
	start := l.history.now()
	result, err := l.Lease.Revoke(ctx, id)
	l.history.addCall(l.client, start, object{"revoke": id}, err, func() object {
		return object{"revoked": object{"revision": result.Header.GetRevision()}}
	})
	return result, err
}
