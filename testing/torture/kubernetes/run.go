package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"
)

const namespace = "torture"

// run ends when its context does. The first failure is the cause.
type run struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	options options

	supervisor *supervisor
	store      *store
	apis       []*client
	recorder   *recorder
	stats      *stats
	// background has the goroutines that continue until the run ends.
	background sync.WaitGroup
}

func execute(ctx context.Context, o options, dir string) error {
	r := &run{options: o, recorder: &recorder{origin: time.Now()}, stats: newStats()}
	r.ctx, r.cancel = context.WithCancelCause(ctx)
	r.supervisor = &supervisor{dir: dir, fail: r.fail}
	r.store = &store{program: o.raftmap, firstPort: o.firstPort, supervisor: r.supervisor}
	defer r.supervisor.killAll()

	if r.fail(r.start()); r.ctx.Err() == nil {
		fmt.Printf("started in %v\n", r.recorder.now().Round(time.Second))
		r.stats.reset()
		start := r.sample()
		r.spawn(&r.background, func() error { return r.checkEachMinute(start) })
		r.applyLoad()
		if r.ctx.Err() == nil {
			r.fail(r.readEverything())
			r.fail(checkHistory(r.recorder.snapshot()))
		}
		r.printSummary(start)
	}
	passed := errors.New("passed")
	r.cancel(passed)
	r.background.Wait()
	if err := context.Cause(r.ctx); err != passed {
		return errors.Join(err, r.recorder.snapshot().save(filepath.Join(dir, "history.json")))
	}
	return nil
}

// fail ends the run, unless err is nil.
func (r *run) fail(err error) {
	if err != nil {
		r.cancel(err)
	}
}

func (r *run) spawn(group *sync.WaitGroup, task func() error) {
	group.Go(func() { r.fail(task()) })
}

// api spreads numbers over the API servers.
func (r *run) api(number int) *client { return r.apis[number%len(r.apis)] }

func (r *run) start() error {
	if err := r.store.start(r.ctx); err != nil {
		return err
	}
	if err := r.startControlPlane(); err != nil {
		return err
	}
	if err := r.api(0).ensure(r.ctx, "/api/v1/namespaces", fields{"metadata": fields{"name": namespace}}); err != nil {
		return err
	}
	for server := range r.apis {
		r.spawn(&r.background, func() error { return r.configMaps(server).watch(r.ctx) })
	}
	for number := range counters {
		if _, err := r.configMaps(0).write(r.ctx, added, state{Name: counterName(number)}, 0); err != nil {
			return err
		}
	}
	r.startKubelet()
	r.startNodes()
	return nil
}

// applyLoad runs the writers, the deployments and the kills for the duration.
func (r *run) applyLoad() {
	load, cancel := context.WithTimeout(r.ctx, r.options.duration)
	defer cancel()
	var tasks sync.WaitGroup
	for number := range owners {
		r.spawn(&tasks, func() error { return r.own(load, number) })
	}
	for number := range incrementers {
		r.spawn(&tasks, func() error { return r.increment(load, number) })
	}
	for number := range deployers {
		r.spawn(&tasks, func() error { return r.deploy(load, number) })
	}
	r.spawn(&tasks, func() error { return r.listRegularly(load) })
	if r.options.killEvery > 0 {
		r.spawn(&tasks, func() error { return r.store.killLeaders(load, r.options.killEvery, r.stats) })
	}
	tasks.Wait()
}
