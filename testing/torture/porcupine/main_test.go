package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The tests of testing/lincheck use the same histories.
const histories = "../../lincheck/tests/transactions"

func TestSharedHistories(t *testing.T) {
	for folder, want := range map[string]int{"accepted": 0, "refused": 1, "malformed": 2} {
		paths, err := filepath.Glob(filepath.Join(histories, folder, "*.jsonl"))
		if err != nil || len(paths) == 0 {
			t.Fatalf("no histories in %s: %v", folder, err)
		}
		for _, path := range paths {
			code := 0
			if err = checkFile(path, time.Minute, ""); err != nil {
				code = exitCode(err)
			}
			if code != want {
				t.Errorf("%s: exit code %d, want %d: %v", path, code, want, err)
			}
		}
	}
}

func TestRefusalIsDrawn(t *testing.T) {
	html := filepath.Join(t.TempDir(), "history.html")
	err := checkFile(filepath.Join(histories, "refused/unknown-applied-in-part.jsonl"), time.Minute, html)
	if !errors.Is(err, errRefused) {
		t.Fatal(err)
	}
	if page, err := os.ReadFile(html); err != nil || !strings.Contains(string(page), "a = [1]; b = []") {
		t.Errorf("the page lacks the read: %v", err)
	}
}

func TestTimeoutIsNoVerdict(t *testing.T) {
	// No order of these appends explains the mark 0, but Porcupine must try them all.
	var lines strings.Builder
	marks := "0"
	for mark := 1; mark <= 20; mark++ {
		fmt.Fprintf(&lines, `{"outcome": "unknown", "steps": [{"append": {"key": "a", "mark": %d}}]}`+"\n", mark)
		marks += fmt.Sprint(",", mark)
	}
	fmt.Fprintf(&lines, `{"outcome": "done", "steps": [{"read": {"key": "a", "marks": [%s]}}]}`, marks)
	path := filepath.Join(t.TempDir(), "history.jsonl")
	if err := os.WriteFile(path, []byte(lines.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, timeout := range []time.Duration{0, 20 * time.Millisecond} {
		if err := checkFile(path, timeout, ""); !errors.Is(err, errTimeout) || exitCode(err) != 2 {
			t.Errorf("after %v: %v", timeout, err)
		}
	}
}
