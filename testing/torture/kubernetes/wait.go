package main

import (
	"context"
	"fmt"
	"time"
)

const (
	// waitMax is generous, because the run may share its processors with other work.
	waitMax = 5 * time.Minute
	// tick is the interval at which all writers start a request at once, so that their requests overlap.
	tick = 500 * time.Millisecond
)

// sleep reports whether ctx is still active afterwards.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}

func sleepUntilTick(ctx context.Context) bool {
	return sleep(ctx, time.Until(time.Now().Truncate(tick).Add(tick)))
}

// retry calls attempt until it succeeds, for up to waitMax.
func retry(ctx context.Context, what string, attempt func() error) error {
	deadline := time.Now().Add(waitMax)
	for {
		err := attempt()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s: not done after %v: %w", what, waitMax, err)
		}
		if !sleep(ctx, tick) {
			return context.Cause(ctx)
		}
	}
}
