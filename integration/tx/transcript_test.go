package tx

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/integration/internal/harness"
)

// transcript is a proxy that records the round trips to a database.
type transcript struct {
	kind string

	mu    sync.Mutex
	trips []*roundTrip
}

type roundTrip struct {
	client         string
	request, reply []byte
}

// newDSN returns the address of an empty database behind the proxy.
func (tr *transcript) newDSN(t *testing.T) string {
	t.Helper()
	var dsn, server string
	if tr.kind == "mariadb" {
		cfg := harness.NewMariaDB(t)
		dsn, server = cfg.FormatDSN(), cfg.Addr
	} else {
		dsn = harness.NewDSN(t, tr.kind)
		u, err := url.Parse(dsn)
		harness.Must(t, err)
		server = u.Host
	}
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	harness.Must(t, err)
	var relays sync.WaitGroup
	relays.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			relays.Go(func() { harness.Relay(&transcribedConn{Conn: client, to: tr}, server) })
		}
	})
	t.Cleanup(func() {
		harness.Must(t, l.Close())
		relays.Wait()
	})
	return strings.Replace(dsn, server, l.Addr().String(), 1)
}

// take describes and forgets the round trips. Each session has a line, in which bars enclose each round trip.
func (tr *transcript) take() string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	sessions := map[string]string{}
	for _, trip := range tr.trips {
		session := trip.client
		var text string
		switch tr.kind {
		case "postgres":
			text = postgresTags(trip.reply)
		case "mariadb":
			text = mysqlStatement(trip.request, trip.reply)
		default:
			session, text = mongoCommand(trip.request, trip.reply)
		}
		sessions[session] = cmp.Or(sessions[session], "|") + " " + text + " |"
	}
	tr.trips = nil
	return strings.Join(slices.Collect(maps.Values(sessions)), "\n")
}

// transcribedConn starts a round trip whenever the client writes after the server.
type transcribedConn struct {
	net.Conn

	to      *transcript
	current *roundTrip
}

func (c *transcribedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.to.mu.Lock()
	defer c.to.mu.Unlock()
	if c.current == nil || len(c.current.reply) > 0 {
		c.current = &roundTrip{client: c.RemoteAddr().String()}
		c.to.trips = append(c.to.trips, c.current)
	}
	c.current.request = append(c.current.request, b[:n]...)
	return n, err
}

func (c *transcribedConn) Write(b []byte) (int, error) {
	c.to.mu.Lock()
	if c.current != nil { // MySQL begins with a greeting
		c.current.reply = append(c.current.reply, b...)
	}
	c.to.mu.Unlock()
	return c.Conn.Write(b)
}

var commandComplete = regexp.MustCompile(`(?s)C\x00\x00\x00.([A-Z][A-Z0-9 ]+)\x00`)

// postgresTags lists the server's tag for each statement, which ends with the number of rows.
func postgresTags(reply []byte) string {
	var tags []string
	for _, match := range commandComplete.FindAllSubmatch(reply, -1) {
		tags = append(tags, string(match[1]))
	}
	return strings.Join(tags, ", ")
}

// mysqlStatement returns the first word of a statement, and any number of affected rows.
func mysqlStatement(request, reply []byte) string {
	const header, comQuery, ok = 4, 3, 0
	if len(request) <= header || request[header] != comQuery || len(reply) < header+2 {
		return ""
	}
	word, _, _ := bytes.Cut(bytes.TrimLeft(request[header+1:], "("), []byte(" "))
	if rows := reply[header+1]; reply[header] == ok && rows > 0 {
		return fmt.Sprintf("%s %d", word, rows)
	}
	return string(word)
}

// mongoCommand returns the transaction of a command, and its name with any number of written documents.
func mongoCommand(request, reply []byte) (transaction, text string) {
	const header = 21 // of an OP_MSG, up to its document
	if !bytes.Contains(request, []byte("autocommit")) || len(reply) < header {
		return "", ""
	}
	command := bson.Raw(request[header:])
	text = command.Index(0).Key()
	if n, ok := bson.Raw(reply[header:]).Lookup("n").AsInt64OK(); ok {
		text = fmt.Sprintf("%s %d", text, n)
	}
	if !command.Lookup("startTransaction").IsZero() {
		text = "startTransaction, " + text
	}
	return fmt.Sprint(command.Lookup("lsid"), command.Lookup("txnNumber")), text
}
