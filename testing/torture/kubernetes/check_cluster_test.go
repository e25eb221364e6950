package main

import (
	"encoding/json"
	"errors"
	"net/http"
	"testing"
)

func parse(t *testing.T, text string) (o object) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		t.Fatal(err)
	}
	return o
}

func TestNodeReady(t *testing.T) {
	for condition, want := range map[string]string{
		`{"type": "Ready", "status": "True"}`:        "",
		`{"type": "Ready", "status": "False"}`:       "node not ready",
		`{"type": "Ready", "status": "Unknown"}`:     "node not ready",
		`{"type": "DiskPressure", "status": "True"}`: "node not ready",
	} {
		expect(t, checkNodeReady(parse(t, `{"status": {"conditions": [`+condition+`]}}`)), want)
	}
}

func TestRolledOut(t *testing.T) {
	for status, want := range map[string]string{
		`{"observedGeneration": 2, "replicas": 3, "updatedReplicas": 3, "availableReplicas": 3}`: "",
		`{"observedGeneration": 1, "replicas": 3, "updatedReplicas": 3, "availableReplicas": 3}`: "rollout incomplete",
		`{"observedGeneration": 2, "replicas": 4, "updatedReplicas": 3, "availableReplicas": 3}`: "rollout incomplete",
		`{"observedGeneration": 2, "replicas": 3, "updatedReplicas": 2, "availableReplicas": 3}`: "rollout incomplete",
		`{"observedGeneration": 2, "replicas": 3, "updatedReplicas": 3, "availableReplicas": 2}`: "rollout incomplete",
	} {
		expect(t, checkRolledOut(parse(t, `{"metadata": {"generation": 2}, "spec": {"replicas": 3}, "status": `+status+`}`)), want)
	}
}

func TestSoleWriter(t *testing.T) {
	conflict := &statusError{Code: http.StatusConflict}
	expect(t, checkSoleWriter("a", 1, false, nil), "")
	expect(t, checkSoleWriter("a", 1, false, errors.New("timeout")), "")
	expect(t, checkSoleWriter("a", 1, true, conflict), "")
	expect(t, checkSoleWriter("a", 1, false, conflict), "write lost or repeated")
	expect(t, checkSoleWriter("a", 1, false, &statusError{Code: http.StatusNotFound}), "write lost or repeated")
}

func TestWatchedThrough(t *testing.T) {
	watches := []watch{{Server: "a", Through: 9}, {Server: "b", Through: 10}}
	expect(t, checkWatchedThrough(watches, "b", 10), "")
	expect(t, checkWatchedThrough(watches, "a", 10), "watch stalled")
}
