package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// checkHistory can be called at any time of a run. It returns the first violation.
func checkHistory(h history) error {
	c, err := settle(h)
	if err != nil {
		return err
	}
	if err := checkConflicts(c); err != nil {
		return err
	}
	for _, r := range h.Reads {
		if err := checkRead(c, r); err != nil {
			return err
		}
	}
	for _, w := range h.Watches {
		if err := checkWatch(c, w); err != nil {
			return err
		}
	}
	return checkCounters(h)
}

// checkConflicts checks that the applied writes of each object form one chain.
func checkConflicts(c *changes) error {
	for _, applied := range c.byName {
		for i, w := range applied[1:] {
			if previous := applied[i]; previous.From == w.From {
				return fmt.Errorf("overlooked conflict: both %+v and %+v were applied", previous, w)
			} else if previous.Kind == deleted || previous.Version != w.From || (w.Version != 0 && w.Version <= w.From) {
				return fmt.Errorf("broken chain of versions: %+v was applied after %+v", w, previous)
			}
		}
	}
	return nil
}

func checkRead(c *changes, r read) error {
	found := map[string]version{}
	for _, s := range r.States {
		if found[s.Name] != 0 {
			return fmt.Errorf("inconsistent list: %s returned %s twice at version %d", r.Server, s.Name, r.Version)
		}
		found[s.Name] = s.Version
	}
	if r.Name != "" {
		return checkFresh(c, r, r.Name, found[r.Name])
	}
	for name, applied := range c.byName {
		if err := checkFresh(c, r, name, found[name]); err != nil {
			return err
		}
		if !possibleAt(c, applied, r, found[name]) {
			return fmt.Errorf("inconsistent list: at version %d, %s returned version %d of %s (0: absent), whose writes are %+v",
				r.Version, r.Server, found[name], name, applied)
		}
	}
	return nil
}

// checkFresh checks that a read reflects all writes of one object that were acknowledged before the read began.
// found is 0 if the read did not return the object.
func checkFresh(c *changes, r read, name string, found version) error {
	for _, w := range slices.Backward(c.byName[name]) {
		if w.Outcome != acknowledged || w.End >= r.Start {
			continue
		}
		switch {
		case w.Kind == deleted && found != 0:
			return fmt.Errorf("deleted object returned: at %v, %s had version %d after %+v", r.Start, r.Server, found, w)
		case w.Kind != deleted && found == 0 && !c.mayBeDeleted(name, r.End):
			return fmt.Errorf("lost object: at %v, %s did not have it after %+v", r.Start, r.Server, w)
		case found != 0 && found < w.Version:
			return fmt.Errorf("lost update: at %v, %s had version %d after %+v", r.Start, r.Server, found, w)
		}
		break
	}
	return nil
}

func (c *changes) mayBeDeleted(name string, at time.Duration) bool {
	attempts := c.deletions[name]
	return len(attempts) > 0 && attempts[0].Start <= at
}

// possibleAt reports whether found is the object's version at the version of the list.
func possibleAt(c *changes, applied []write, list read, found version) bool {
	// A deletion of unknown version may be before or after the list.
	if last := applied[len(applied)-1]; found == 0 && (last.Kind != deleted || last.Version == 0) && c.mayBeDeleted(last.Name, list.End) {
		return true
	}
	for _, w := range slices.Backward(applied) {
		if w.Version != 0 && w.Version <= list.Version {
			if w.Kind == deleted {
				return found == 0
			}
			return found == w.Version
		}
	}
	return found == 0
}

// checkWatch checks that a watcher received each applied change in its range once, and in order.
func checkWatch(c *changes, w watch) error {
	received := map[version]bool{}
	existing := map[string]bool{}
	for _, s := range w.Initial {
		existing[s.Name] = true
	}
	// latestStart is when the newest write began that the watcher received.
	var latestStart time.Duration
	previous := w.After
	for _, e := range w.Events {
		if e.Version <= previous {
			return fmt.Errorf("event repeated or out of order: %s sent %+v after version %d", w.Server, e, previous)
		}
		previous, received[e.Version], existing[e.Name] = e.Version, true, e.Kind != deleted
		if e.Kind != deleted {
			latestStart = max(latestStart, c.writes[e.Write-1].Start)
		}
	}
	for _, applied := range c.byName {
		for _, a := range applied {
			missed := w.After < a.Version && a.Version <= w.Through && !received[a.Version]
			// The response to a deletion has no version, but the deletion precedes all writes that began later.
			missedDeletion := a.Kind == deleted && a.Outcome == acknowledged && a.End < latestStart && existing[a.Name]
			if missed || missedDeletion {
				return fmt.Errorf("missed event: the watch of %s from version %d to %d lacks %+v", w.Server, w.After, w.Through, a)
			}
		}
	}
	return nil
}

// checkCounters compares the last read of each counter with the number of its increments.
func checkCounters(h history) error {
	lastReads := map[string]read{}
	for _, r := range h.Reads {
		if strings.HasPrefix(r.Name, counterPrefix) && len(r.States) > 0 {
			lastReads[r.Name] = r
		}
	}
	for name, r := range lastReads {
		var certain, possible int
		for _, w := range h.Writes {
			if w.Name == name && w.Kind == modified && w.Outcome != refused && w.Start <= r.End {
				possible++
				if w.Outcome == acknowledged && w.End < r.Start {
					certain++
				}
			}
		}
		if count := r.States[0].Count; count < certain || count > possible {
			return fmt.Errorf("wrong counter: %s is %d after %d acknowledged increments and %d uncertain ones",
				name, count, certain, possible-certain)
		}
	}
	return nil
}
