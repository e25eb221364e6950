package main

import (
	"encoding/json"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"
)

// history is what the clients of ConfigMaps did and saw. A name is created at most once, and each other write has a
// resourceVersion as its precondition. Times count from the start of the run.
type history struct {
	// Writes has the write with ID n at index n-1.
	Writes  []write
	Reads   []read
	Watches []watch
}

type outcome string

const (
	acknowledged outcome = "acknowledged"
	refused      outcome = "refused"
	// unknown includes writes in progress.
	unknown outcome = "unknown"
)

type write struct {
	ID int
	// Kind is the type of the event that the write causes.
	Kind string
	Name string
	// From is the precondition, or 0 for a creation.
	From    version
	Outcome outcome
	// Version is in the response to a creation or an update.
	Version    version
	Start, End time.Duration
}

// state is a version of a ConfigMap. It holds the ID of the write that made it.
type state struct {
	Name    string
	Version version
	Write   int
	// Count is used by counters only.
	Count int
}

// read is a successful get of Name, or a list if Name is empty.
type read struct {
	Server string
	Name   string
	// Version is that of a list.
	Version    version
	States     []state
	Start, End time.Duration
}

// watch is a list and all events after it, over any number of requests.
type watch struct {
	Server  string
	Initial []state
	// The watch must have all changes after After, up to and including Through.
	After, Through version
	Events         []event
}

// event has, for a deletion, the last content with the version of the deletion.
type event struct {
	Kind string
	state
}

func stateOf(o object) state {
	return state{Name: o.Metadata.Name, Version: o.Metadata.ResourceVersion, Write: o.Data.Write, Count: o.Data.Count}
}

// statesOf skips the ConfigMap that the controller manager puts into each namespace.
func statesOf(objects ...object) (states []state) {
	for _, o := range objects {
		if o.Metadata.Name != "kube-root-ca.crt" {
			states = append(states, stateOf(o))
		}
	}
	return states
}

func outcomeOf(err error) outcome {
	switch {
	case err == nil:
		return acknowledged
	case hasCode(err, http.StatusConflict), hasCode(err, http.StatusNotFound):
		return refused
	default:
		return unknown
	}
}

// recorder collects a history from many goroutines.
type recorder struct {
	origin  time.Time
	mutex   sync.Mutex
	history history
}

func (r *recorder) now() time.Duration { return time.Since(r.origin) }

func (r *recorder) update(change func(*history)) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	change(&r.history)
}

func (r *recorder) snapshot() history {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	return history{slices.Clone(r.history.Writes), slices.Clone(r.history.Reads), slices.Clone(r.history.Watches)}
}

func (h history) save(path string) error {
	content, err := json.Marshal(h)
	if err != nil {
		return err
	}
	return os.WriteFile(path, content, 0o600)
}
