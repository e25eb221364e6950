package main

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"
)

// encode takes commands that are separated by commas.
func encode(commands string) (encoded string) {
	for command := range strings.SplitSeq(commands, ",") {
		words := strings.Fields(command)
		encoded += fmt.Sprintf("*%d\r\n", len(words))
		for _, word := range words {
			encoded += fmt.Sprintf("$%d\r\n%s\r\n", len(word), word)
		}
	}
	return encoded
}

func expect(t *testing.T, from net.Conn, expected string) {
	t.Helper()
	from.SetReadDeadline(time.Now().Add(10 * time.Second))
	got := make([]byte, len(expected))
	if _, err := io.ReadFull(from, got); err != nil || string(got) != expected {
		t.Fatalf("expected %q, got %q, %v", expected, got, err)
	}
}

func TestWaitFollowsTheLastCommandOutsideATransaction(t *testing.T) {
	client, server := connectThrough(proxy(true))
	for _, step := range []struct{ sent, forwarded, replied, received string }{
		{"get a,hgetall b", "get a,hgetall b,WAIT 1 0", "$-1\r\n%1\r\n$1\r\n\n\r\n_\r\n:2\r\n", "$-1\r\n%1\r\n$1\r\n\n\r\n_\r\n"},
		{"incr a,multi", "incr a,WAIT 1 0,multi", ":7\r\n:1\r\n+OK\r\n", ":7\r\n+OK\r\n"},
		{"incr a", "incr a", "+QUEUED\r\n", "+QUEUED\r\n"},
		{"exec", "exec,WAIT 1 0", "*1\r\n:8\r\n:1\r\n", "*1\r\n:8\r\n"},
		{"subscribe a", "subscribe a", "+one\r\n+two\r\n", "+one\r\n+two\r\n"},
	} {
		io.WriteString(client, encode(step.sent))
		expect(t, server, encode(step.forwarded))
		io.WriteString(server, step.replied)
		expect(t, client, step.received)
	}
}

func TestReplyIsHeldUntilAReplicaHasTheWrite(t *testing.T) {
	client, server := connectThrough(proxy(true))
	io.WriteString(client, encode("incr a"))
	expect(t, server, encode("incr a,WAIT 1 0"))
	io.WriteString(server, ":1\r\n")
	server.Close()
	if got, _ := io.ReadAll(client); len(got) > 0 {
		t.Fatalf("got %q", got)
	}
}

func TestBlockedClientThatLeavesIsNoticed(t *testing.T) {
	client, server := connectThrough(proxy(false))
	io.WriteString(client, encode("brpop a 0"))
	expect(t, server, encode("brpop a 0"))
	client.Close()
	if got, err := io.ReadAll(server); err != nil || len(got) > 0 {
		t.Fatalf("got %q, %v", got, err)
	}
}

func TestRelayDelaysBothDirections(t *testing.T) {
	if got := ping(20 * time.Millisecond); got < 20*time.Millisecond {
		t.Fatalf("a round trip took %v", got)
	}
}
