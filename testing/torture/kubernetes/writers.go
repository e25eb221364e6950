package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	owners        = 4
	slotsPerOwner = 30
	// One in deleteOdds writes to an existing ConfigMap deletes it.
	deleteOdds = 6

	counterPrefix = "counter-"
	counters      = 2
	incrementers  = 3

	listInterval = 7 * time.Second
)

func (r *run) configMaps(server int) configMaps { return configMaps{r.api(server), r.recorder} }

func counterName(number int) string { return fmt.Sprint(counterPrefix, number) }

// own creates, updates and deletes ConfigMaps that no other client writes, through each API server in turn.
func (r *run) own(load context.Context, owner int) error {
	var slots [slotsPerOwner]state
	// uncertain has the names with a write of unknown outcome, which may still be applied after a read.
	uncertain := map[string]bool{}
	for turn := owner; sleepUntilTick(load); turn++ {
		slot, kind := &slots[rand.N(slotsPerOwner)], modified
		if slot.Version == 0 {
			slot.Name, kind = fmt.Sprintf("owned-%d-%d", owner, turn), added
		} else if rand.N(deleteOdds) == 0 {
			kind = deleted
		}
		next, err := r.configMaps(turn).write(r.ctx, kind, *slot, 0)
		if err := checkSoleWriter(slot.Name, slot.Version, uncertain[slot.Name], err); err != nil {
			return err
		}
		if err == nil {
			delete(uncertain, slot.Name)
		} else {
			uncertain[slot.Name] = true
			if next, err = r.configMaps(turn+1).get(r.ctx, slot.Name); err != nil {
				return err
			}
		}
		*slot = next
	}
	return nil
}

// increment competes with the other incrementers, each of which uses another API server.
func (r *run) increment(load context.Context, incrementer int) error {
	c := r.configMaps(incrementer)
	for sleepUntilTick(load) {
		current, err := c.get(r.ctx, counterName(rand.N(counters)))
		if err != nil {
			return err
		}
		if current.Version == 0 {
			return fmt.Errorf("lost object: %s does not have %s", c.api.name, current.Name)
		}
		_, _ = c.write(r.ctx, modified, current, current.Count+1) // The history has the outcome.
	}
	return nil
}

// listRegularly uses each API server in turn.
func (r *run) listRegularly(load context.Context) error {
	for turn := 0; sleep(load, listInterval) && sleepUntilTick(load); turn++ {
		if err := r.configMaps(turn).list(r.ctx); err != nil {
			return err
		}
	}
	return nil
}

// readEverything completes the history after the writers have stopped.
func (r *run) readEverything() error {
	var last state
	attempt := 0
	err := retry(r.ctx, "create the last ConfigMap", func() (err error) {
		attempt++
		last, err = r.configMaps(0).write(r.ctx, added, state{Name: fmt.Sprint("last-", attempt)}, 0)
		return err
	})
	if err != nil {
		return err
	}
	for server, api := range r.apis {
		err := retry(r.ctx, "watch the last change", func() error {
			return checkWatchedThrough(r.recorder.snapshot().Watches, api.name, last.Version)
		})
		if err != nil {
			return err
		}
		if err := r.configMaps(server).list(r.ctx); err != nil {
			return err
		}
	}
	// An API server may answer a list from its cache, but sends a get to the store.
	for _, w := range r.recorder.snapshot().Writes {
		if w.Kind == added {
			if _, err := r.configMaps(w.ID).get(r.ctx, w.Name); err != nil {
				return err
			}
		}
	}
	return nil
}
