package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math/bits"
	"os"
	"slices"
)

const (
	done       = "done"
	unknown    = "unknown"
	notApplied = "not_applied"
)

type transaction struct {
	Client    int
	Via       string
	Call, End int64
	Outcome   string
	Steps     []step
	line      int
}

// A step has exactly one of its fields.
type step struct {
	Read   *readStep
	Append *appendStep
	Scan   *scanStep
	Count  *countStep
	Add    *addStep
	Sum    *sumStep
}

type readStep struct {
	Key   string
	Marks []uint64 // The result. It is nil if there is none, and empty for an empty list.
}

type appendStep struct {
	Key    string
	Mark   uint64
	Length int // The result, or 0.
}

// A keyRange excludes its end.
type keyRange struct{ Start, End string }

type scanStep struct {
	Range   keyRange
	Limit   int // 0 for none.
	Reverse bool
	Lists   []readStep // The result, or nil. It has no empty lists.
}

type countStep struct {
	Range keyRange
	Count *int // The result.
}

type addStep struct {
	Key    string
	Amount uint64
}

type sumStep struct {
	Key string
	Sum *uint64 // The result.
}

// among returns those of the sorted keys that are in the range.
func (r keyRange) among(keys []string) []string {
	from, _ := slices.BinarySearch(keys, r.Start)
	to, _ := slices.BinarySearch(keys, r.End)
	return keys[from:max(from, to)]
}

// reached returns whether the scan came as far as this key of its range.
func (s scanStep) reached(key string) bool {
	if s.Limit == 0 || len(s.Lists) < s.Limit {
		return true
	}
	last := s.Lists[len(s.Lists)-1].Key
	return key == last || key > last == s.Reverse
}

func (s step) isValid() bool {
	kinds := []bool{s.Read != nil, s.Append != nil, s.Scan != nil, s.Count != nil, s.Add != nil, s.Sum != nil}
	return len(slices.DeleteFunc(kinds, func(is bool) bool { return !is })) == 1
}

func (s step) lacksResult() bool {
	return s.Read != nil && s.Read.Marks == nil || s.Append != nil && s.Append.Length <= 0 ||
		s.Scan != nil && s.Scan.Lists == nil || s.Count != nil && s.Count.Count == nil ||
		s.Sum != nil && s.Sum.Sum == nil
}

// keys returns at least one key, and all on which the step depends. appended is the result of appendedKeys.
func (s step) keys(appended []string) []string {
	switch {
	case s.Read != nil:
		return []string{s.Read.Key}
	case s.Append != nil:
		return []string{s.Append.Key}
	case s.Scan != nil:
		return append([]string{s.Scan.Range.Start}, s.Scan.Range.among(appended)...)
	case s.Count != nil:
		return append([]string{s.Count.Range.Start}, s.Count.Range.among(appended)...)
	case s.Add != nil:
		return []string{s.Add.Key}
	default:
		return []string{s.Sum.Key}
	}
}

// appendedKeys returns the keys of all lists that may not be empty, in order.
func appendedKeys(history []transaction) []string {
	var keys []string
	for _, t := range history {
		for _, s := range t.Steps {
			if s.Append != nil {
				keys = append(keys, s.Append.Key)
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

func readHistory(path string) ([]transaction, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	var history []transaction
	for decoder.More() {
		t := transaction{line: len(history) + 1}
		if err = decoder.Decode(&t); err == nil {
			err = t.validate()
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", t.line, err)
		}
		history = append(history, t)
	}
	if len(history) == 0 {
		return nil, errors.New("it has no transactions")
	}
	return history, validateWrites(history)
}

func (t transaction) validate() error {
	if t.Outcome != done && t.Outcome != unknown && t.Outcome != notApplied {
		return fmt.Errorf("%q is no outcome", t.Outcome)
	}
	if t.End < t.Call {
		return errors.New("it ends before its call")
	}
	for _, s := range t.Steps {
		if !s.isValid() {
			return errors.New("a step must be of exactly one kind")
		}
		if t.Outcome == done && s.lacksResult() {
			return errors.New("it is done, but a step has no result")
		}
	}
	return nil
}

// validateWrites checks what operations relies on: marks are unique, a sum shows its amounts, and a read follows each
// acknowledged write.
func validateWrites(history []transaction) error {
	lastRead, appended := map[string]int64{}, appendedKeys(history)
	for t, s := range acknowledgedSteps(history) {
		for _, key := range s.keys(appended) {
			if s.Read != nil || s.Sum != nil || s.Scan != nil && s.Scan.reached(key) {
				lastRead[key] = max(lastRead[key], t.Call)
			}
		}
	}
	used, added := map[uint64]bool{}, map[addStep]bool{}
	for _, t := range history {
		for _, s := range t.Steps {
			switch {
			case s.Append == nil && s.Add == nil:
			case s.Append != nil && used[s.Append.Mark]:
				return fmt.Errorf("line %d uses the mark %d again", t.line, s.Append.Mark)
			case s.Add != nil && (added[*s.Add] || bits.OnesCount64(s.Add.Amount) != 1):
				return fmt.Errorf("line %d adds %d, which is no new power of two", t.line, s.Add.Amount)
			case t.Outcome == done && lastRead[s.keys(nil)[0]] <= t.End:
				return fmt.Errorf("nothing reads %q after the write in line %d", s.keys(nil)[0], t.line)
			case s.Append != nil:
				used[s.Append.Mark] = true
			default:
				added[*s.Add] = true
			}
		}
	}
	return nil
}

func acknowledgedSteps(history []transaction) iter.Seq2[transaction, step] {
	return func(yield func(transaction, step) bool) {
		for _, t := range history {
			for _, s := range t.Steps {
				if t.Outcome == done && !yield(t, s) {
					return
				}
			}
		}
	}
}
