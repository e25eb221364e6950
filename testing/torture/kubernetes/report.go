package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// sample is the processor time of each program at one moment.
type sample struct {
	at  time.Time
	cpu map[string]time.Duration
}

func (r *run) sample() sample { return sample{time.Now(), r.supervisor.cpu()} }

// coresSince describes the average use of processors between two samples.
func (s sample) coresSince(earlier sample) string {
	var total float64
	var parts []string
	for _, program := range slices.Sorted(maps.Keys(s.cpu)) {
		cores := (s.cpu[program] - earlier.cpu[program]).Seconds() / s.at.Sub(earlier.at).Seconds()
		total += cores
		parts = append(parts, fmt.Sprintf("%s %.2f", program, cores))
	}
	return fmt.Sprintf("%.2f cores (%s)", total, strings.Join(parts, ", "))
}

// checkEachMinute also prints the progress.
func (r *run) checkEachMinute(start sample) error {
	for previous := start; sleep(r.ctx, time.Minute-time.Since(start.at)%time.Minute); {
		now := r.sample()
		fmt.Printf("%v: %s; %s; %s\n", now.at.Sub(start.at).Round(time.Second), r.stats.totals(), now.coresSince(previous), r.store.usage())
		previous = now
		if err := checkHistory(r.recorder.snapshot()); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) printSummary(start sample) {
	fmt.Printf("summary after %v with %d API servers and %d nodes:\n", time.Since(start.at).Round(time.Second), len(r.apis), r.options.nodes)
	fmt.Println(r.stats.totals())
	fmt.Println(describeWrites(r.recorder.snapshot()))
	fmt.Println(r.sample().coresSince(start))
	fmt.Println(r.store.usage())
	fmt.Println(r.stats.details())
}

func describeWrites(h history) string {
	outcomes := map[outcome]int{}
	for _, w := range h.Writes {
		outcomes[w.Outcome]++
	}
	text := fmt.Sprintf("ConfigMap writes: %d acknowledged, %d refused, %d unknown", outcomes[acknowledged], outcomes[refused], outcomes[unknown])
	if c, err := settle(h); err == nil {
		text += fmt.Sprintf(" (%d of them applied)", len(c.versions)-outcomes[acknowledged])
	}
	return text
}
