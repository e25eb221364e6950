package main

import (
	"bufio"
	"bytes"
	"io"
	"log"
	"net"
	"slices"
	"strconv"
	"strings"
)

type command struct {
	name    string
	encoded []byte
}

var waitForReplica = command{"WAIT", []byte("*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n")}

// session is one client of the proxy. If it waits, it has one batch at the server, and meanwhile collects the next.
// WAIT blocks its connection, so a WAIT for each command would cost a round trip for each.
type session struct {
	client, server net.Conn
	replies        *bufio.Reader
	waits          bool
	inTransaction  bool
}

func proxy(waits bool) func(client, server net.Conn) {
	return func(client, server net.Conn) {
		arrived := make(chan []command, 1024)
		go func() {
			readCommands(bufio.NewReaderSize(client, 64<<10), arrived)
			// Otherwise a blocked pop of a client that has left would take the next item.
			server.Close()
			close(arrived)
		}()
		s := session{client: client, server: server, replies: bufio.NewReaderSize(server, 64<<10), waits: waits}
		s.serve(arrived)
		client.Close()
		for range arrived {
		}
	}
}

func (s *session) serve(arrived <-chan []command) {
	if !s.waits {
		// Nothing blocks the connection, so the server gets each command when it would without a proxy.
		s.passThrough(<-arrived, arrived)
		return
	}
	for batch := range arrived {
		for range len(arrived) {
			batch = append(batch, <-arrived...)
		}
		if at := slices.IndexFunc(batch, endsWaiting); at >= 0 {
			if s.exchange(batch[:at]) == nil {
				s.passThrough(batch[at:], arrived)
			}
			return
		}
		if s.exchange(batch) != nil {
			return
		}
	}
}

// After these commands, the server accepts no WAIT, or its replies no longer match the commands.
func endsWaiting(c command) bool {
	return c.name == "QUIT" || c.name == "MONITOR" || strings.HasSuffix(c.name, "SUBSCRIBE")
}

func (s *session) passThrough(first []command, arrived <-chan []command) {
	go func() {
		io.Copy(s.client, s.replies)
		s.client.Close()
	}()
	for batch := first; batch != nil && s.send(batch) == nil; batch = <-arrived {
	}
}

// exchange sends a batch, and gives the client all its replies at once.
func (s *session) exchange(batch []command) error {
	waitAt := s.placeOfWait(batch)
	if waitAt >= 0 {
		batch = slices.Concat(batch[:waitAt], []command{waitForReplica}, batch[waitAt:])
	}
	if err := s.send(batch); err != nil {
		return err
	}
	var held bytes.Buffer
	for n := range batch {
		start := held.Len()
		if err := copyValue(&held, s.replies); err != nil {
			return err
		}
		if n == waitAt {
			if reply := held.Bytes()[start:]; reply[0] != ':' || reply[1] == '0' {
				log.Fatalf("WAIT returned %q", reply)
			}
			held.Truncate(start)
		}
	}
	_, err := held.WriteTo(s.client)
	return err
}

// placeOfWait returns the last place outside a transaction, where WAIT would only be queued; -1 for no WAIT.
func (s *session) placeOfWait(batch []command) int {
	place := -1
	for n, c := range batch {
		s.inTransaction = c.name == "MULTI" || s.inTransaction && c.name != "EXEC" && c.name != "DISCARD"
		if !s.inTransaction {
			place = n + 1
		}
	}
	return place
}

func (s *session) send(batch []command) error {
	var all bytes.Buffer
	for _, c := range batch {
		all.Write(c.encoded)
	}
	_, err := all.WriteTo(s.server)
	return err
}

// readCommands passes on the commands that arrive together, until the client leaves. It accepts only arrays, which
// all libraries send.
func readCommands(from *bufio.Reader, arrived chan<- []command) {
	var together []command
	for {
		var encoded bytes.Buffer
		if copyValue(&encoded, from) != nil {
			return
		}
		// The lines are the number of words, the length of the name, and the name.
		lines := bytes.SplitN(encoded.Bytes(), []byte("\r\n"), 4)
		if len(lines) < 4 {
			return
		}
		together = append(together, command{strings.ToUpper(string(lines[2])), encoded.Bytes()})
		if from.Buffered() == 0 {
			arrived <- together
			together = nil
		}
	}
}

// copyValue copies one value of RESP2 or RESP3.
func copyValue(to *bytes.Buffer, from *bufio.Reader) error {
	for missing := 1; missing > 0; missing-- {
		header, err := from.ReadSlice('\n')
		if err != nil {
			return err
		}
		to.Write(header)
		kind := header[0]
		if strings.IndexByte("*~%$=!", kind) < 0 {
			continue
		}
		size, err := strconv.Atoi(string(bytes.TrimSpace(header[1:])))
		switch {
		case err != nil:
			return err
		case size < 0: // Null.
		case kind == '*' || kind == '~':
			missing += size
		case kind == '%':
			missing += 2 * size
		default:
			to.Grow(size + 2)
			body := to.AvailableBuffer()[:size+2]
			if _, err := io.ReadFull(from, body); err != nil {
				return err
			}
			to.Write(body)
		}
	}
	return nil
}
