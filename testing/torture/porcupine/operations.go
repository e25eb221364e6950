package main

import (
	"math"
	"slices"

	"github.com/anishathalye/porcupine"
)

// operations returns what Porcupine must find an order for.
//
// A transaction of unknown outcome never returns, so it can take effect at any time after its call. If no read has one of
// its marks or amounts, it fits after all others, and is left out: each would multiply the time of the search.
func operations(history []transaction) []porcupine.Operation {
	seen, summed := map[uint64]bool{}, map[string]uint64{}
	for _, s := range acknowledgedSteps(history) {
		var lists []readStep
		switch {
		case s.Read != nil:
			lists = []readStep{*s.Read}
		case s.Scan != nil:
			lists = s.Scan.Lists
		case s.Sum != nil:
			summed[s.Sum.Key] |= *s.Sum.Sum
		}
		for _, list := range lists {
			for _, mark := range list.Marks {
				seen[mark] = true
			}
		}
	}
	isSeen := func(s step) bool {
		return s.Append != nil && seen[s.Append.Mark] || s.Add != nil && summed[s.Add.Key]&s.Add.Amount != 0
	}
	var all []porcupine.Operation
	for _, t := range history {
		operation := porcupine.Operation{ClientId: t.Client, Input: t, Call: t.Call, Return: t.End}
		switch {
		case t.Outcome == done && len(t.Steps) > 0:
			all = append(all, operation)
		case t.Outcome == unknown && slices.ContainsFunc(t.Steps, isSeen):
			operation.Return = math.MaxInt64
			all = append(all, operation)
		}
	}
	return all
}

// independentGroups splits operations into groups that share no key. A history is linearizable if each such group is
// (Herlihy and Wing 1990, theorem 1).
func independentGroups(all []porcupine.Operation, appended []string) [][]porcupine.Operation {
	// Each key leads to another one of its group, except for the key that stands for the group.
	parents := map[string]string{}
	root := func(key string) string {
		for {
			parent, ok := parents[key]
			if !ok {
				return key
			}
			key = parent
		}
	}
	for _, operation := range all {
		steps := operation.Input.(transaction).Steps
		for _, s := range steps {
			for _, key := range s.keys(appended) {
				if first, other := root(steps[0].keys(nil)[0]), root(key); first != other {
					parents[other] = first
				}
			}
		}
	}
	var groups [][]porcupine.Operation
	indexes := map[string]int{}
	for _, operation := range all {
		key := root(operation.Input.(transaction).Steps[0].keys(nil)[0])
		if _, ok := indexes[key]; !ok {
			indexes[key] = len(groups)
			groups = append(groups, nil)
		}
		groups[indexes[key]] = append(groups[indexes[key]], operation)
	}
	return groups
}
