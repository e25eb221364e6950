package main

import "testing"

func TestOnlyAnExitByItselfFailsTheRun(t *testing.T) {
	var failure error
	s := &supervisor{dir: t.TempDir(), fail: func(err error) { failure = err }}
	if _, err := s.start("killed", "sleep", "60"); err != nil {
		t.Fatal(err)
	}
	s.killAll()
	expect(t, failure, "")

	p, err := s.start("server", "true")
	if err != nil {
		t.Fatal(err)
	}
	<-p.exited
	expect(t, failure, "server exited by itself")
}
