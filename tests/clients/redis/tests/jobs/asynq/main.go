// For bench/all: `asynq HOST:PORT JOBS` runs jobs while it adds them, and prints their rate.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/hibiken/asynq"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	store := asynq.RedisClientOpt{Addr: os.Args[1]}
	total, err := strconv.ParseInt(os.Args[2], 10, 64)
	check(err)
	finished := make(chan bool, total)
	settings := asynq.Config{Concurrency: 32, LogLevel: asynq.ErrorLevel, TaskCheckInterval: 20 * time.Millisecond}
	check(asynq.NewServer(store, settings).Start(asynq.HandlerFunc(func(context.Context, *asynq.Task) error {
		finished <- true
		return nil
	})))
	client, began := asynq.NewClient(store), time.Now()
	var added atomic.Int64
	for range 16 {
		go func() {
			for added.Add(1) <= total {
				_, err := client.Enqueue(asynq.NewTask("job", make([]byte, 100)))
				check(err)
			}
		}()
	}
	for range total {
		<-finished
	}
	fmt.Printf("%.0f\n", float64(total)/time.Since(began).Seconds())
}
