package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// An object is a part of a line. The module `versioned` of testing/lincheck defines the format.
type object = map[string]any

// A history writes JSON lines. It is safe for concurrent use.
type history struct {
	began time.Time

	mutex sync.Mutex
	out   *bufio.Writer
}

func newHistory(out io.Writer) *history {
	return &history{began: time.Now(), out: bufio.NewWriter(out)}
}

// now returns the monotonic time in microseconds.
func (h *history) now() int64 {
	return time.Since(h.began).Microseconds()
}

func (h *history) add(kind string, content any) {
	line, err := json.Marshal(object{kind: content})
	if err != nil {
		panic(err)
	}
	h.mutex.Lock()
	defer h.mutex.Unlock()
	// The writer keeps its first error, and flush returns it.
	_, _ = h.out.Write(append(line, '\n'))
}

func (h *history) flush() error {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	return h.out.Flush()
}

// addCall records a call that has just returned. It uses done only if err is nil.
func (h *history) addCall(client int, start int64, request object, err error, done func() object) {
	end := h.now()
	var outcome any
	switch {
	case err == nil:
		outcome = object{"done": done()}
	case isLeaseNotFound(err):
		outcome = "lease_not_found"
	case isTransient(err):
		outcome = object{"unknown": err.Error()}
	default:
		outcome = object{"unexpected": err.Error()}
	}
	h.add("call", object{"client": client, "start": start, "end": end, "request": request, "outcome": outcome})
}

func isLeaseNotFound(err error) bool {
	return errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseNotFound)
}

// isTransient reports whether a fault can cause this error.
func isTransient(err error) bool {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return true
	}
	code := status.Code(err)
	var etcdError rpctypes.EtcdError
	if errors.As(err, &etcdError) {
		code = etcdError.Code()
	}
	switch code {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.ResourceExhausted:
		return true
	default:
		// etcd reports some timeouts with the code Unknown.
		return rpctypes.ErrorDesc(err) == context.DeadlineExceeded.Error()
	}
}
