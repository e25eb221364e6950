// asynq's producer and worker for the bad day. ../../../bad_day/libraries.py describes the calls.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/hibiken/asynq"
)

const queue = "default"

type counts map[string]int

func run(_ context.Context, task *asynq.Task) error {
	ledger, err := net.Dial("unix", os.Getenv("LEDGER"))
	if err != nil {
		return err
	}
	defer ledger.Close()
	if _, err := ledger.Write(task.Payload()); err != nil {
		return err
	}
	if reply, _ := io.ReadAll(ledger); string(reply) != "ok" {
		return errors.New("the job fails")
	}
	return nil
}

func work(store asynq.RedisConnOpt) error {
	return asynq.NewServer(store, asynq.Config{
		Concurrency:              8,
		TaskCheckInterval:        200 * time.Millisecond,
		DelayedTaskCheckInterval: time.Second,
		RetryDelayFunc:           func(int, error, *asynq.Task) time.Duration { return time.Second },
	}).Run(asynq.HandlerFunc(run))
}

type producer struct {
	client    *asynq.Client
	inspector *asynq.Inspector
}

// add makes several calls at once, because asynq has no bulk add.
func (p producer) add(jobs [][]byte, options ...asynq.Option) error {
	var callers sync.WaitGroup
	failures := make([]error, 16)
	for caller := range failures {
		callers.Go(func() {
			for at := caller; at < len(jobs) && failures[caller] == nil; at += len(failures) {
				_, failures[caller] = p.client.Enqueue(asynq.NewTask("job", jobs[at]), options...)
			}
		})
	}
	callers.Wait()
	return errors.Join(failures...)
}

func (p producer) count() (counts, error) {
	if queues, err := p.inspector.Queues(); len(queues) == 0 {
		return counts{}, err
	}
	info, err := p.inspector.GetQueueInfo(queue)
	if err != nil {
		return nil, err
	}
	return counts{
		"waiting":   info.Pending,
		"scheduled": info.Scheduled + info.Retry,
		"active":    info.Active,
		"failed":    info.Archived,
		"completed": info.Completed,
	}, nil
}

func (p producer) call(name string, jobs [][]byte) (_ counts, err error) {
	keep := asynq.Retention(24 * time.Hour)
	switch name {
	case "add":
		err = p.add(jobs, keep)
	case "add_fragile":
		err = p.add(jobs, keep, asynq.MaxRetry(0))
	case "add_passing":
		err = p.add(jobs)
	case "schedule":
		err = p.add(jobs, keep, asynq.ProcessIn(time.Second))
		time.Sleep(time.Second) // All are due when the workers start.
	case "retry_all":
		_, err = p.inspector.RunAllArchivedTasks(queue)
	case "clean":
		if _, err = p.inspector.DeleteAllCompletedTasks(queue); err == nil {
			_, err = p.inspector.DeleteAllArchivedTasks(queue)
		}
	case "drain":
		_, err = p.inspector.DeleteAllPendingTasks(queue)
	case "count":
		return p.count()
	default:
		err = errors.New("unknown call")
	}
	return counts{}, err
}

func produce(store asynq.RedisConnOpt) (err error) {
	p := producer{asynq.NewClient(store), asynq.NewInspector(store)}
	input, output := bufio.NewReader(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var name string
		var count int
		if _, err = fmt.Fscanln(input, &name, &count); err != nil {
			return err
		}
		jobs := make([][]byte, count)
		for at := range jobs {
			if jobs[at], err = input.ReadBytes('\n'); err != nil {
				return err
			}
		}
		var reply any
		if reply, err = p.call(name, jobs); err != nil {
			reply = err.Error()
		}
		if err = output.Encode(reply); err != nil {
			return err
		}
	}
}

func main() {
	store := asynq.RedisFailoverClientOpt{MasterName: "mymaster", ReadTimeout: time.Minute}
	for port := range strings.SplitSeq(os.Getenv("SENTINELS"), ",") {
		store.SentinelAddrs = append(store.SentinelAddrs, "127.0.0.1:"+port)
	}
	role := produce
	if len(os.Args) > 1 {
		role = work
	}
	if err := role(store); err != nil && err != io.EOF {
		log.Fatal(err)
	}
}
