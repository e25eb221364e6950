package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

// A store has no empty lists. A missing counter is 0.
type store struct {
	lists    map[string][]uint64
	counters map[string]uint64
}

// The store is one object, and a transaction is one operation on it. So linearizable means strictly serializable.
var model = porcupine.Model{
	Init:              func() any { return store{map[string][]uint64{}, map[string]uint64{}} },
	Step:              func(state, input, _ any) (bool, any) { return input.(transaction).run(state.(store)) },
	Equal:             func(a, b any) bool { return a.(store).equals(b.(store)) },
	DescribeOperation: func(input, _ any) string { return input.(transaction).describe() },
}

func (s store) equals(other store) bool {
	return maps.EqualFunc(s.lists, other.lists, slices.Equal) && maps.Equal(s.counters, other.counters)
}

func (s store) keysIn(r keyRange) []string {
	return r.among(slices.Sorted(maps.Keys(s.lists)))
}

// run returns whether the transaction can have had its results in this state, and the state after it.
func (t transaction) run(before store) (bool, store) {
	state := store{maps.Clone(before.lists), maps.Clone(before.counters)}
	for _, s := range t.Steps {
		if fits := s.run(state); t.Outcome == done && !fits {
			return false, store{}
		}
	}
	return true, state
}

// run changes the state, and returns whether the result of the step fits.
func (s step) run(state store) bool {
	switch {
	case s.Read != nil:
		return slices.Equal(state.lists[s.Read.Key], s.Read.Marks)
	case s.Append != nil:
		// Porcupine returns to earlier states, so they must not share the new element's memory.
		list := append(slices.Clip(state.lists[s.Append.Key]), s.Append.Mark)
		state.lists[s.Append.Key] = list
		return len(list) == s.Append.Length
	case s.Scan != nil:
		keys := state.keysIn(s.Scan.Range)
		if s.Scan.Reverse {
			slices.Reverse(keys)
		}
		if s.Scan.Limit > 0 {
			keys = keys[:min(len(keys), s.Scan.Limit)]
		}
		return slices.EqualFunc(keys, s.Scan.Lists, func(key string, list readStep) bool {
			return key == list.Key && slices.Equal(state.lists[key], list.Marks)
		})
	case s.Count != nil:
		return s.Count.Count != nil && *s.Count.Count == len(state.keysIn(s.Count.Range))
	case s.Add != nil:
		state.counters[s.Add.Key] += s.Add.Amount
		return true
	default:
		return s.Sum.Sum != nil && *s.Sum.Sum == state.counters[s.Sum.Key]
	}
}

func (t transaction) describe() string {
	parts := []string{fmt.Sprintf("line %d, %s %s", t.line, t.Via, t.Outcome)}
	for _, s := range t.Steps {
		parts = append(parts, s.describe())
	}
	return strings.Join(parts, "; ")
}

func (s step) describe() string {
	switch {
	case s.Read != nil:
		return fmt.Sprintf("%s = %v", s.Read.Key, s.Read.Marks)
	case s.Append != nil:
		return fmt.Sprintf("%s += %d → %d", s.Append.Key, s.Append.Mark, s.Append.Length)
	case s.Scan != nil:
		return fmt.Sprintf("scan %+v", *s.Scan)
	case s.Count != nil:
		return fmt.Sprintf("count %v = %s", s.Count.Range, describeResult(s.Count.Count))
	case s.Add != nil:
		return fmt.Sprintf("add %d to %s", s.Add.Amount, s.Add.Key)
	default:
		return fmt.Sprintf("%s = %s", s.Sum.Key, describeResult(s.Sum.Sum))
	}
}

func describeResult[T any](result *T) string {
	if result == nil {
		return "?"
	}
	return fmt.Sprint(*result)
}
