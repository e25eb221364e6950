package main

import (
	"cmp"
	"fmt"
	"slices"
)

// changes are the writes that are known to have been applied: acknowledged ones, and those that a client has seen.
type changes struct {
	writes []write
	// byName has the applied writes in the order of their preconditions. The version of a deletion is 0 unless a
	// watcher saw it.
	byName map[string][]write
	// deletions has the deletions that were not refused.
	deletions map[string][]write
	// versions has the version of each applied write, by ID.
	versions map[int]version
}

// settle finds out which writes were applied. It fails if a client saw a change that no write explains.
func settle(h history) (*changes, error) {
	c := &changes{h.Writes, map[string][]write{}, map[string][]write{}, map[int]version{}}
	for _, w := range h.Writes {
		if w.Outcome == acknowledged {
			c.versions[w.ID] = w.Version
		}
		if w.Kind == deleted && w.Outcome != refused {
			c.deletions[w.Name] = append(c.deletions[w.Name], w)
		}
	}
	for _, r := range h.Reads {
		if err := c.see(r.Server, r.States...); err != nil {
			return nil, err
		}
	}
	for _, w := range h.Watches {
		if err := c.see(w.Server, w.Initial...); err != nil {
			return nil, err
		}
		for _, e := range w.Events {
			if err := c.seeEvent(w.Server, e); err != nil {
				return nil, err
			}
		}
	}
	for _, w := range h.Writes {
		if at, applied := c.versions[w.ID]; applied {
			w.Version = at
			c.byName[w.Name] = append(c.byName[w.Name], w)
		}
	}
	for _, applied := range c.byName {
		slices.SortStableFunc(applied, func(a, b write) int { return cmp.Compare(a.From, b.From) })
	}
	return c, nil
}

func (c *changes) see(server string, states ...state) error {
	for _, s := range states {
		if s.Write < 1 || s.Write > len(c.writes) || c.writes[s.Write-1].Name != s.Name {
			return fmt.Errorf("unexplained change: %s returned %+v, which no client wrote", server, s)
		}
		if err := c.apply(server, c.writes[s.Write-1], s.Version); err != nil {
			return err
		}
	}
	return nil
}

func (c *changes) seeEvent(server string, e event) error {
	if e.Kind != deleted {
		if err := c.see(server, e.state); err != nil {
			return err
		}
		if w := c.writes[e.Write-1]; w.Kind != e.Kind {
			return fmt.Errorf("wrong event: %s sent %+v for %+v", server, e, w)
		}
		return nil
	}
	// Several attempts can have the same precondition. If one was acknowledged, it is the last.
	for _, w := range slices.Backward(c.deletions[e.Name]) {
		if w.From == c.versions[e.Write] {
			return c.apply(server, w, e.Version)
		}
	}
	return fmt.Errorf("unexplained change: %s sent %+v, but no client deleted that version", server, e)
}

func (c *changes) apply(server string, w write, at version) error {
	if w.Outcome == refused {
		return fmt.Errorf("refused write applied: %s has %+v at version %d", server, w, at)
	}
	if earlier := c.versions[w.ID]; earlier != 0 && earlier != at {
		return fmt.Errorf("write applied twice: %+v has version %d, and at %s version %d", w, earlier, server, at)
	}
	c.versions[w.ID] = at
	return nil
}
