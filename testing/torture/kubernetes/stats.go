package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

type counter string

const (
	kills       counter = "kills"
	requests    counter = "requests"
	failures    counter = "errors"
	renewals    counter = "lease renewals"
	rollouts    counter = "rollouts"
	podsStarted counter = "pods started"
	podsStopped counter = "pods stopped"
	lists       counter = "paged lists"
	events      counter = "ConfigMap events"
	relists     counter = "lists after 410 Gone"
)

// particulars matches the names and numbers by which errors of one kind differ.
var particulars = regexp.MustCompile(`"[^" ]*"|\b[0-9a-f-]{36}\b|\b[0-9][0-9.:]{3,}\b`)

// stats counts what happens. It checks nothing.
type stats struct {
	mutex          sync.Mutex
	counts         map[counter]int
	errors         map[string]int
	longestRequest time.Duration
	longestTarget  string
	longestRollout time.Duration
}

func newStats() *stats { return &stats{counts: map[counter]int{}, errors: map[string]int{}} }

// reset drops the figures of the start, when errors are expected.
func (s *stats) reset() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	clear(s.counts)
	clear(s.errors)
	s.longestRequest = 0
}

func (s *stats) count(c counter) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.counts[c]++
}

func (s *stats) request(method, path string, duration time.Duration, err error) {
	s.countError(method, err)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.counts[requests]++
	if duration > s.longestRequest {
		s.longestRequest, s.longestTarget = duration, method+" "+path
	}
}

func (s *stats) countError(method string, err error) {
	if err == nil {
		return
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.counts[failures]++
	s.errors[method+" "+particulars.ReplaceAllString(err.Error(), "_")]++
}

func (s *stats) rollout(duration time.Duration) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.counts[rollouts]++
	s.longestRollout = max(s.longestRollout, duration)
}

func (s *stats) totals() string {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	var parts []string
	for _, c := range []counter{kills, requests, failures, renewals, rollouts, podsStarted, podsStopped, lists, events, relists} {
		parts = append(parts, fmt.Sprintf("%d %s", s.counts[c], c))
	}
	return strings.Join(parts, ", ")
}

func (s *stats) details() string {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	lines := []string{
		fmt.Sprintf("longest request: %v (%s)", s.longestRequest.Round(time.Millisecond), s.longestTarget),
		fmt.Sprintf("longest rollout: %v", s.longestRollout.Round(time.Millisecond)),
		"errors by kind:",
	}
	for _, kind := range slices.Sorted(maps.Keys(s.errors)) {
		lines = append(lines, fmt.Sprintf("%8d %s", s.errors[kind], kind))
	}
	return strings.Join(lines, "\n")
}
