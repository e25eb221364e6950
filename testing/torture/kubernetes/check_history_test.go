package main

import (
	"slices"
	"strings"
	"testing"
)

var (
	created     = state{Name: "a", Version: 10, Write: 1}
	updated     = state{Name: "a", Version: 20, Write: 2}
	zero        = state{Name: "counter-0", Version: 40, Write: 4}
	incremented = state{Name: "counter-0", Version: 50, Write: 5, Count: 1}
)

// validHistory creates, updates and deletes an object. Then two clients compete to increment a counter.
func validHistory() history {
	return history{
		Writes: []write{
			{ID: 1, Kind: added, Name: "a", Outcome: acknowledged, Version: 10, Start: 9, End: 11},
			{ID: 2, Kind: modified, Name: "a", From: 10, Outcome: acknowledged, Version: 20, Start: 19, End: 21},
			{ID: 3, Kind: deleted, Name: "a", From: 20, Outcome: acknowledged, Start: 29, End: 31},
			{ID: 4, Kind: added, Name: "counter-0", Outcome: acknowledged, Version: 40, Start: 39, End: 41},
			{ID: 5, Kind: modified, Name: "counter-0", From: 40, Outcome: acknowledged, Version: 50, Start: 49, End: 51},
			{ID: 6, Kind: modified, Name: "counter-0", From: 40, Outcome: refused, Start: 49, End: 52},
		},
		Reads: []read{
			{Name: "a", States: []state{updated}, Start: 22, End: 23},
			{Version: 25, States: []state{updated}, Start: 24, End: 26},
			{Name: "a", Start: 32, End: 33},
			{Name: "counter-0", States: []state{incremented}, Start: 60, End: 61},
		},
		Watches: []watch{{After: 5, Through: 55, Events: []event{
			{added, created},
			{modified, updated},
			{deleted, state{Name: "a", Version: 30, Write: 2}},
			{added, zero},
			{modified, incremented},
		}}},
	}
}

func dropEvent(index int) func(*history) {
	return func(h *history) { h.Watches[0].Events = slices.Delete(h.Watches[0].Events, index, index+1) }
}

// expect checks that err begins with want, or is nil if want is empty.
func expect(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || (err != nil && !strings.HasPrefix(err.Error(), want)) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestHistory(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(*history)
		want   string
	}{
		{"valid", func(*history) {}, ""},
		{"unknown update was applied", func(h *history) { h.Writes[1].Outcome, h.Writes[1].Version = unknown, 0 }, ""},
		{"unknown deletion was applied", func(h *history) { h.Writes[2].Outcome = unknown }, ""},
		{"unknown update was not applied", func(h *history) { h.Writes[5].Outcome = unknown }, ""},
		{"get overlaps an update", func(h *history) { h.Reads[0].States[0], h.Reads[0].Start = created, 20 }, ""},
		{"list after a deletion that no watcher saw", func(h *history) {
			h.Watches, h.Reads[2] = nil, read{Version: 35, Start: 32, End: 36}
		}, ""},
		{"watcher lists again", func(h *history) {
			events := h.Watches[0].Events
			h.Watches = []watch{{After: 5, Through: 10, Events: events[:1]}, {After: 35, Through: 55, Events: events[3:]}}
		}, ""},

		{"get lacks an object", func(h *history) { h.Reads[0].States = nil }, "lost object"},
		{"list lacks an object", func(h *history) { h.Reads[1].States = nil }, "lost object"},
		{"get is stale", func(h *history) { h.Reads[0].States[0] = created }, "lost update"},
		{"list is stale", func(h *history) { h.Reads[1].States[0], h.Reads[1].Version = created, 15 }, "lost update"},
		{"get has a deleted object", func(h *history) { h.Reads[2].States = []state{updated} }, "deleted object returned"},
		{"list has a deleted object", func(h *history) { h.Reads[1].Start, h.Reads[1].End = 32, 33 }, "deleted object returned"},
		{"page repeats an object", func(h *history) { h.Reads[1].States = []state{updated, updated} }, "inconsistent list"},
		{"page is newer than its list", func(h *history) { h.Reads[1].Version, h.Reads[1].Start = 15, 15 }, "inconsistent list"},
		{"page is older than its list", func(h *history) { h.Reads[1].Version, h.Reads[1].End = 35, 36 }, "inconsistent list"},

		{"update is not sent", dropEvent(1), "missed event"},
		{"deletion is not sent", dropEvent(2), "missed event"},
		{"bookmark passes an event", dropEvent(4), "missed event"},
		{"settled update is not sent", func(h *history) {
			h.Writes[1].Outcome, h.Writes[1].Version = unknown, 0
			dropEvent(1)(h)
		}, "missed event"},
		{"event is sent twice", func(h *history) {
			h.Watches[0].Events = append(h.Watches[0].Events, event{modified, incremented})
		}, "event repeated or out of order"},
		{"events are reversed", func(h *history) { slices.Reverse(h.Watches[0].Events) }, "event repeated or out of order"},
		{"update is sent as creation", func(h *history) { h.Watches[0].Events[1].Kind = added }, "wrong event"},

		{"content of another object", func(h *history) { h.Reads[0].States[0].Write = 4 }, "unexplained change"},
		{"deletion without a request", func(h *history) { h.Writes[2].Outcome = refused }, "unexplained change"},
		{"refused write is visible", func(h *history) { h.Writes[4].Outcome = refused }, "refused write applied"},
		{"write has two versions", func(h *history) { h.Reads[0].States[0].Version = 21 }, "write applied twice"},
		{"both competitors succeed", func(h *history) { h.Writes[5].Outcome, h.Writes[5].Version = acknowledged, 56 }, "overlooked conflict"},
		{"wrong precondition is accepted", func(h *history) { h.Writes[1].From = 7 }, "broken chain"},
		{"counter is too low", func(h *history) { h.Reads[3].States[0].Count = 0 }, "wrong counter"},
		{"counter is too high", func(h *history) { h.Reads[3].States[0].Count = 2 }, "wrong counter"},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := validHistory()
			test.change(&h)
			expect(t, checkHistory(h), test.want)
		})
	}
}
