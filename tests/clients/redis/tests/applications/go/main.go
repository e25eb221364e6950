// An application of valkey-go, with the options of docs/redis.md. test_applications.py describes its input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/valkey-io/valkey-go"
)

var ctx = context.Background()

func expect[T comparable](expected T) func(T, error) {
	return func(found T, err error) {
		if err != nil || found != expected {
			panic(fmt.Sprintf("expected %v, but found %v and the error %v", expected, found, err))
		}
	}
}

// A cluster client would panic, because these keys are in different slots.
func severalKeys(client valkey.Client) {
	expect("OK")(client.Do(ctx, client.B().Mset().KeyValue().KeyValue("a", "1").KeyValue("b", "2").Build()).ToString())
	sum := valkey.NewLuaScript("return redis.call('GET', KEYS[1]) + redis.call('GET', KEYS[2])")
	expect[int64](3)(sum.Exec(ctx, client, []string{"a", "b"}, nil).AsInt64())
	expect[int64](2)(client.Do(ctx, client.B().Del().Key("a", "b").Build()).AsInt64())
}

// Without its cache, the library sends each read to the server.
func cachedReads(client valkey.Client) {
	for _, value := range []string{"old", "new"} {
		expect("OK")(client.Do(ctx, client.B().Set().Key("page").Value(value).Build()).ToString())
		expect(value)(client.DoCache(ctx, client.B().Get().Key("page").Cache(), time.Hour).ToString())
	}
}

func main() {
	client, err := valkey.NewClient(valkey.ClientOption{InitAddress: os.Args[1:], DisableCache: true, ForceSingleClient: true})
	if err != nil {
		log.Fatal(err)
	}
	steps := map[string]func(valkey.Client){"several-keys": severalKeys, "cached-reads": cachedReads}
	names := bufio.NewScanner(os.Stdin)
	for names.Scan() {
		steps[names.Text()](client)
		fmt.Println("ok")
	}
	if err := names.Err(); err != nil {
		log.Fatal(err)
	}
}
