package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

const (
	added    = "ADDED"
	modified = "MODIFIED"
	deleted  = "DELETED"
	bookmark = "BOOKMARK"

	// watchSeconds is short, so that watches resume often.
	watchSeconds  = 23
	watchPageSize = 500
)

// follow lists a collection and watches it until ctx ends. It resumes from the last resourceVersion, and lists again
// only after 410 Gone.
func (c *client) follow(ctx context.Context, path string, onList func(objectList), onEvent func(string, object)) error {
	for {
		var list objectList
		err := retry(ctx, "list "+path, func() (err error) {
			list, err = c.list(ctx, path, watchPageSize)
			return err
		})
		if err != nil {
			return err
		}
		onList(list)
		for last := list.Metadata.ResourceVersion; !hasCode(err, http.StatusGone); {
			err = c.watch(ctx, path, last, func(kind string, o object) {
				last = o.Metadata.ResourceVersion
				onEvent(kind, o)
			})
			if !sleep(ctx, tick) {
				return nil
			}
			c.stats.countError("WATCH", err)
		}
		c.stats.count(relists)
	}
}

// watch reads one watch request to its end.
func (c *client) watch(ctx context.Context, path string, after version, onEvent func(string, object)) error {
	ctx, cancel := context.WithTimeout(ctx, watchSeconds*time.Second+requestTimeout)
	defer cancel()
	query := fmt.Sprintf("?watch=true&allowWatchBookmarks=true&resourceVersion=%d&timeoutSeconds=%d", after, watchSeconds)
	stream, err := c.open(ctx, http.MethodGet, path+query, nil)
	if err != nil {
		return err
	}
	defer stream.Close()
	for decoder := json.NewDecoder(stream); ; {
		var message struct {
			Type   string
			Object json.RawMessage
		}
		if err := decoder.Decode(&message); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if message.Type == "ERROR" {
			status := &statusError{}
			return errors.Join(status, json.Unmarshal(message.Object, status))
		}
		var o object
		if err := json.Unmarshal(message.Object, &o); err != nil {
			return err
		}
		onEvent(message.Type, o)
	}
}

// observe calls visit with each state of each object in a collection. An error fails the run.
func (r *run) observe(api *client, path string, visit func(object) error) {
	onList := func(list objectList) {
		for _, o := range list.Items {
			r.fail(visit(o))
		}
	}
	onEvent := func(kind string, o object) {
		if kind == added || kind == modified {
			r.fail(visit(o))
		}
	}
	r.spawn(&r.background, func() error { return api.follow(r.ctx, path, onList, onEvent) })
}
