// The counter of go-redis. test_counting.py describes its arguments, input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

// By default, go-redis sends a command again if its connection breaks. A cluster client that does not must poll for the primary.
const never = -1

func connect(mode string, addresses []string) redis.Cmdable {
	if mode == "single" {
		return redis.NewClient(&redis.Options{Addr: addresses[0], MaxRetries: never})
	}
	if mode == "sentinel" {
		return redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addresses, MaxRetries: never})
	}
	return redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses, MaxRedirects: never, ClusterStateReloadInterval: time.Second})
}

func increment(client redis.Cmdable, key string) {
	if count, err := client.Incr(context.Background(), key).Result(); err != nil {
		fmt.Printf("%s failed: %q\n", key, err)
	} else {
		fmt.Println(key, count)
	}
}

func main() {
	client := connect(os.Args[1], os.Args[2:])
	keys := bufio.NewScanner(os.Stdin)
	for keys.Scan() {
		go increment(client, keys.Text())
	}
	if err := keys.Err(); err != nil {
		log.Fatal(err)
	}
}
