package main

import (
	"context"
	"fmt"
	"net/http"
)

const (
	configMapsPath = "/api/v1/namespaces/" + namespace + "/configmaps"
	listPageSize   = 25
)

// configMaps makes single calls, and records them in the history.
type configMaps struct {
	api      *client
	recorder *recorder
}

// write creates, updates or deletes the ConfigMap, if it still has the version of from. It returns the new state.
func (c configMaps) write(ctx context.Context, kind string, from state, count int) (state, error) {
	var id int
	c.recorder.update(func(h *history) {
		id = len(h.Writes) + 1
		w := write{ID: id, Kind: kind, Name: from.Name, From: from.Version, Outcome: unknown, Start: c.recorder.now()}
		h.Writes = append(h.Writes, w)
	})
	path := configMapsPath + "/" + from.Name
	data := fields{"write": fmt.Sprint(id), "count": fmt.Sprint(count)}
	precondition := fmt.Sprint(from.Version)
	var result object
	var err error
	switch kind {
	case added:
		err = c.api.call(ctx, http.MethodPost, configMapsPath, fields{"metadata": fields{"name": from.Name}, "data": data}, &result)
	case modified:
		metadata := fields{"name": from.Name, "resourceVersion": precondition}
		err = c.api.call(ctx, http.MethodPut, path, fields{"metadata": metadata, "data": data}, &result)
	case deleted:
		err = c.api.call(ctx, http.MethodDelete, path, fields{"preconditions": fields{"resourceVersion": precondition}}, nil)
	}
	c.recorder.update(func(h *history) {
		w := &h.Writes[id-1]
		w.Outcome, w.Version, w.End = outcomeOf(err), result.Metadata.ResourceVersion, c.recorder.now()
	})
	return stateOf(result), err
}

// get tries until it has a result. The version is 0 if the ConfigMap does not exist.
func (c configMaps) get(ctx context.Context, name string) (state, error) {
	current := state{Name: name}
	err := retry(ctx, "get ConfigMap "+name, func() error {
		r := read{Server: c.api.name, Name: name, Start: c.recorder.now()}
		var o object
		if err := c.api.call(ctx, http.MethodGet, configMapsPath+"/"+name, nil, &o); err == nil {
			current, r.States = stateOf(o), statesOf(o)
		} else if !hasCode(err, http.StatusNotFound) {
			return err
		}
		c.record(r)
		return nil
	})
	return current, err
}

// list tries until it has all pages.
func (c configMaps) list(ctx context.Context) error {
	return retry(ctx, "list ConfigMaps", func() error {
		start := c.recorder.now()
		list, err := c.api.list(ctx, configMapsPath, listPageSize)
		if err == nil {
			c.record(read{Server: c.api.name, Version: list.Metadata.ResourceVersion, States: statesOf(list.Items...), Start: start})
			c.api.stats.count(lists)
		}
		return err
	})
}

func (c configMaps) record(r read) {
	r.End = c.recorder.now()
	c.recorder.update(func(h *history) { h.Reads = append(h.Reads, r) })
}

// watch records events until ctx ends.
func (c configMaps) watch(ctx context.Context) error {
	var index int
	onList := func(list objectList) {
		at := list.Metadata.ResourceVersion
		c.recorder.update(func(h *history) {
			index = len(h.Watches)
			h.Watches = append(h.Watches, watch{Server: c.api.name, Initial: statesOf(list.Items...), After: at, Through: at})
		})
	}
	onEvent := func(kind string, o object) {
		c.recorder.update(func(h *history) {
			w := &h.Watches[index]
			w.Through = max(w.Through, o.Metadata.ResourceVersion)
			if states := statesOf(o); kind != bookmark && len(states) > 0 {
				w.Events = append(w.Events, event{kind, states[0]})
				c.api.stats.count(events)
			}
		})
	}
	return c.api.follow(ctx, configMapsPath, onList, onEvent)
}
