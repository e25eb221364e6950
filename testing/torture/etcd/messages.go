package main

// This file converts etcd's messages to the format of a history.

import (
	"bytes"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// each converts all items. The result is never nil, which JSON would show as null.
func each[T any](items []T, convert func(T) object) []object {
	converted := make([]object, len(items))
	for i, item := range items {
		converted[i] = convert(item)
	}
	return converted
}

// valueJSON leaves out the padding of an intact value, which keeps the order of values.
func valueJSON(value []byte) string {
	digits, _, _ := bytes.Cut(value, []byte(padding))
	if number, err := strconv.ParseInt(string(digits), 10, 64); err == nil && string(value) == paddedValue(number) {
		return string(digits)
	}
	if len(value) == 0 {
		return ""
	}
	return "damaged: " + string(value)
}

func keysJSON(key, end string) object {
	return object{"key": key, "end": end}
}

func keyValueJSON(kv *mvccpb.KeyValue) object {
	if kv == nil {
		return nil
	}
	return object{
		"key": string(kv.Key), "value": valueJSON(kv.Value), "lease": kv.Lease,
		"create": kv.CreateRevision, "modified": kv.ModRevision, "version": kv.Version,
	}
}

func eventJSON(event *clientv3.Event) object {
	return object{
		"deleted": event.Type == mvccpb.DELETE, "kv": keyValueJSON(event.Kv), "previous": keyValueJSON(event.PrevKv),
	}
}

func rangeJSON(r *pb.RangeRequest) object {
	return object{"range": object{
		"keys": keysJSON(string(r.Key), string(r.RangeEnd)), "revision": r.Revision, "limit": r.Limit,
		"by_create":  r.SortTarget == pb.RangeRequest_CREATE,
		"descending": r.SortOrder == pb.RangeRequest_DESCEND,
		"create_max": r.MaxCreateRevision,
	}}
}

func putJSON(r *pb.PutRequest) object {
	return object{"put": object{"key": string(r.Key), "value": valueJSON(r.Value), "lease": r.Lease, "previous": r.PrevKv}}
}

func deleteJSON(r *pb.DeleteRangeRequest) object {
	return object{"delete": object{"keys": keysJSON(string(r.Key), string(r.RangeEnd)), "previous": r.PrevKv}}
}

func txnJSON(r *pb.TxnRequest) object {
	return object{"txn": object{
		"compares":  each(r.Compare, compareJSON),
		"then":      each(r.Success, operationJSON),
		"otherwise": each(r.Failure, operationJSON),
	}}
}

func compareJSON(c *pb.Compare) object {
	operand := map[pb.Compare_CompareTarget]object{
		pb.Compare_VERSION: {"version": c.GetVersion()},
		pb.Compare_CREATE:  {"create": c.GetCreateRevision()},
		pb.Compare_MOD:     {"modified": c.GetModRevision()},
		pb.Compare_VALUE:   {"value": valueJSON(c.GetValue())},
	}[c.Target]
	return object{"key": string(c.Key), "relation": strings.ToLower(c.Result.String()), "operand": operand}
}

func operationJSON(op *pb.RequestOp) object {
	switch {
	case op.GetRequestRange() != nil:
		return rangeJSON(op.GetRequestRange())
	case op.GetRequestPut() != nil:
		return putJSON(op.GetRequestPut())
	case op.GetRequestDeleteRange() != nil:
		return deleteJSON(op.GetRequestDeleteRange())
	default:
		return txnJSON(op.GetRequestTxn())
	}
}

func rangeResponseJSON(r *pb.RangeResponse) object {
	return object{"range": object{"kvs": each(r.Kvs, keyValueJSON), "count": r.Count, "more": r.More}}
}

func putResponseJSON(r *pb.PutResponse) object {
	return object{"put": object{"previous": keyValueJSON(r.PrevKv)}}
}

func deleteResponseJSON(r *pb.DeleteRangeResponse) object {
	return object{"delete": object{"deleted": r.Deleted, "previous": each(r.PrevKvs, keyValueJSON)}}
}

func txnResponseJSON(r *pb.TxnResponse) object {
	return object{"txn": object{"succeeded": r.GetSucceeded(), "responses": each(r.GetResponses(), responseJSON)}}
}

func responseJSON(op *pb.ResponseOp) object {
	switch {
	case op.GetResponseRange() != nil:
		return rangeResponseJSON(op.GetResponseRange())
	case op.GetResponsePut() != nil:
		return putResponseJSON(op.GetResponsePut())
	case op.GetResponseDeleteRange() != nil:
		return deleteResponseJSON(op.GetResponseDeleteRange())
	default:
		return txnResponseJSON(op.GetResponseTxn())
	}
}
