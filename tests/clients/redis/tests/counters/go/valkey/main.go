// The counter of valkey-go. test_counting.py describes its arguments, input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"

	"github.com/valkey-io/valkey-go"
)

// By default, valkey-go sends only reads again if its connection breaks.
func connect(mode string, addresses []string) (valkey.Client, error) {
	options := valkey.ClientOption{InitAddress: addresses, DisableCache: true, ForceSingleClient: mode == "single"}
	if mode == "sentinel" {
		options.Sentinel.MasterSet = "mymaster"
	}
	return valkey.NewClient(options)
}

func increment(client valkey.Client, key string) {
	if count, err := client.Do(context.Background(), client.B().Incr().Key(key).Build()).AsInt64(); err != nil {
		fmt.Printf("%s failed: %q\n", key, err)
	} else {
		fmt.Println(key, count)
	}
}

func main() {
	client, err := connect(os.Args[1], os.Args[2:])
	if err != nil {
		log.Fatal(err)
	}
	keys := bufio.NewScanner(os.Stdin)
	for keys.Scan() {
		go increment(client, keys.Text())
	}
	if err := keys.Err(); err != nil {
		log.Fatal(err)
	}
}
