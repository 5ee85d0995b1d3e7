package ownpool

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// proxySQL models one habit of ProxySQL. It answers SET TRANSACTION with OK, sends it before the next
// statement, and drops the connection if the server refuses it. It also counts the client's round trips.
type proxySQL struct {
	trips atomic.Int64
	// compoundReply, if set, is its own answer to a compound statement, which another proxy may not understand.
	compoundReply atomic.Pointer[string]
}

// Parts of MySQL's protocol.
const (
	headerSize        = 4
	closeStatement    = 0x19 // the command has no reply
	errorReply        = 0xff
	syntaxErrorPacket = "\x09\x00\x00\x01\xff\x28\x04#42000"
	okPacket          = "\x07\x00\x00\x01\x00\x00\x00\x02\x00\x00\x00"
)

func readPacket(from io.Reader) ([]byte, error) {
	packet := make([]byte, headerSize)
	if _, err := io.ReadFull(from, packet); err != nil {
		return nil, err
	}
	packet = append(packet, make([]byte, int(packet[0])|int(packet[1])<<8|int(packet[2])<<16)...)
	_, err := io.ReadFull(from, packet[headerSize:])
	return packet, err
}

func (p *proxySQL) listen(t *testing.T, target string) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	harness.Must(t, err)
	var all sync.WaitGroup
	all.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			server, err := net.Dial("tcp", target)
			if err != nil {
				t.Error(err, client.Close())
				continue
			}
			var intercepts atomic.Bool
			accepted := make(chan bool, 1)
			all.Go(func() { p.forwardRequests(client, server, &intercepts, accepted) })
			all.Go(func() { forwardReplies(client, server, &intercepts, accepted) })
		}
	})
	t.Cleanup(func() {
		harness.Must(t, l.Close())
		all.Wait()
	})
	return l.Addr().String()
}

// forwardRequests ignores the errors of writes, because a read fails next.
func (p *proxySQL) forwardRequests(client, server net.Conn, intercepts *atomic.Bool, accepted <-chan bool) {
	defer server.Close() //nolint:errcheck // it only ends forwardReplies
	var deferred []byte
	for request, err := readPacket(client); err == nil; request, err = readPacket(client) {
		command := request[headerSize:]
		if !bytes.HasPrefix(command, []byte{closeStatement}) {
			p.trips.Add(1)
		}
		if reply := p.compoundReply.Load(); reply != nil && bytes.HasPrefix(command, []byte("\x03BEGIN NOT ATOMIC")) {
			_, _ = io.WriteString(client, *reply)
			continue
		}
		if bytes.HasPrefix(command, []byte("\x03SET TRANSACTION")) {
			deferred = request
			_, _ = io.WriteString(client, okPacket)
			continue
		}
		if deferred != nil {
			intercepts.Store(true)
			_, _ = server.Write(deferred)
			deferred = nil
			if !<-accepted {
				return
			}
		}
		_, _ = server.Write(request)
	}
}

func forwardReplies(client, server net.Conn, intercepts *atomic.Bool, accepted chan<- bool) {
	defer client.Close() //nolint:errcheck // it only ends forwardRequests
	defer close(accepted)
	for reply, err := readPacket(server); err == nil; reply, err = readPacket(server) {
		if intercepts.Swap(false) {
			accepted <- reply[headerSize] != errorReply
		} else {
			_, _ = client.Write(reply)
		}
	}
}

// proxied is a store behind the model.
type proxied struct {
	proxySQL

	store   *gormstore.Store
	ownPool bool
}

func behindProxySQL(t *testing.T, test func(*testing.T, *proxied)) {
	t.Helper()
	testenv.Full(t)
	for name, ownPool := range map[string]bool{"Open": false, "own pool": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := &proxied{ownPool: ownPool}
			cfg := harness.NewMariaDB(t)
			cfg.Addr = p.listen(t, cfg.Addr)
			if ownPool {
				p.store = storeOn(t, openGORM(t, dialector("mariadb", cfg.FormatDSN(), nil)))
			} else {
				p.store = withTables(t, harness.OpenStore(t, "mariadb", cfg.FormatDSN(), 8))
			}
			test(t, p)
		})
	}
}

func TestHandlerToleratesADuplicateBehindProxySQL(t *testing.T) {
	t.Parallel()
	behindProxySQL(t, func(t *testing.T, p *proxied) {
		t.Helper()
		db := p.store.ContextDB()
		exec(t, db, "INSERT INTO invoices VALUES (1, 0)")
		bus := harness.StartBus(t, p.store, newQueue(), harness.WithSubscriptions(harness.Subscribe("order", func(ctx context.Context, _ int) error {
			if db.WithContext(ctx).Create(&invoice{ID: 1}).Error == nil {
				t.Error("the duplicate was inserted")
			}
			// gocap sets a savepoint of its own before this statement, inside the repository's.
			return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
				return errors.Join(tx.Exec("SET SESSION sql_notes = 1").Error, tx.Create(&invoice{ID: 2}).Error)
			})
		})))
		publishAndAwait(t, bus, db)
		wantRows(t, db, "invoices", 2)
	})
}

func TestIgnoredDeadlockSendsNoPhantomBehindProxySQL(t *testing.T) {
	t.Parallel()
	behindProxySQL(t, func(t *testing.T, p *proxied) {
		t.Helper()
		db := p.store.DB().WithContext(t.Context())
		exec(t, db, "INSERT INTO invoices VALUES (1, 0), (2, 0)")
		const update = "UPDATE invoices SET cents = 1 WHERE id = "
		victim := db.Begin()
		winner := db.Begin() // it changes more rows
		exec(t, victim, update+"1")
		exec(t, winner, update+"2", "INSERT INTO invoices VALUES (3, 0), (4, 0), (5, 0), (6, 0)")
		waited := make(chan error, 1)
		go func() { waited <- victim.Exec(update + "2").Error }()
		exec(t, winner, update+"1")
		if err := <-waited; !p.store.IsConflict(err) {
			t.Fatalf("want a deadlock: %v", err)
		}
		bus := harness.NewBus(t, p.store, newQueue())
		if err := bus.Publish(t.Context(), victim, "phantom", 1); !errors.Is(err, storage.ErrTxDone) {
			t.Errorf("the victim's publish: %v, want ErrTxDone", err)
		}
		harness.Must(t, bus.Publish(t.Context(), winner, "order", 1, cap.WithKey("k")))
		harness.Must(t, errors.Join(victim.Commit().Error, winner.Commit().Error))
		harness.SameElements(t, harness.Strings(t, db, "SELECT name FROM cap_published"), []string{"order"})
	})
}

func TestPublishWithoutAutocommitBehindProxySQL(t *testing.T) {
	t.Parallel()
	behindProxySQL(t, func(t *testing.T, p *proxied) {
		t.Helper()
		db := p.store.DB().WithContext(t.Context())
		if !harness.Mentions(harness.Strings(t, db, "SELECT VERSION()"), "MariaDB") {
			t.Skip("MySQL needs SET TRANSACTION to check such a session")
		}
		bus := harness.NewBus(t, p.store, newQueue())
		tx := db.Begin()
		exec(t, tx, "SET autocommit = 0")
		harness.Must(t, bus.Publish(t.Context(), tx, "order", 1))
		harness.Must(t, tx.Commit().Error)
		wantRows(t, db, "cap_published", 1)
	})
}

func TestRoundTripsOfARequest(t *testing.T) {
	t.Parallel()
	behindProxySQL(t, func(t *testing.T, p *proxied) {
		t.Helper()
		db := p.store.DB()
		want := int64(4) // BEGIN, two inserts and COMMIT
		if p.ownPool {
			want += 2 // both inserts are prepared
		}
		if p.ownPool && !harness.Mentions(harness.Strings(t, db, "SELECT VERSION()"), "MariaDB") {
			want += 2 // the probe
		}
		bus := harness.NewBus(t, p.store, newQueue())
		tx := db.WithContext(t.Context()).Begin()
		p.trips.Store(1) // before BEGIN, the pool may have checked the connection
		harness.Must(t, tx.Create(&invoice{Cents: 1}).Error)
		harness.Must(t, bus.Publish(t.Context(), tx, "order", 1))
		harness.Must(t, tx.Commit().Error)
		if got := p.trips.Load(); got != want {
			t.Errorf("%d round trips, want %d", got, want)
		}
	})
}

func TestEachFurtherPublishOfInTxSendsOnlyItsInsert(t *testing.T) {
	t.Parallel()
	behindProxySQL(t, func(t *testing.T, p *proxied) {
		t.Helper()
		want := int64(1)
		if p.ownPool {
			want++ // the insert is prepared
		}
		bus := harness.NewBus(t, p.store, newQueue())
		harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			harness.Must(t, bus.Publish(ctx, tx, "order", 1))
			p.trips.Store(0)
			harness.Must(t, bus.Publish(ctx, tx, "order", 2))
			if got := p.trips.Load(); got != want {
				t.Errorf("%d round trips, want %d", got, want)
			}
			return nil
		}))
		wantRows(t, p.store.DB(), "cap_published", 2)
	})
}

func TestProxyThatDoesNotUnderstandACompoundStatement(t *testing.T) {
	t.Parallel()
	for name, reply := range map[string]string{"it refuses": syntaxErrorPacket, "it only answers": okPacket} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			behindProxySQL(t, func(t *testing.T, p *proxied) {
				t.Helper()
				p.compoundReply.Store(&reply)
				bus := harness.NewBus(t, p.store, newQueue())
				for _, result := range []error{harness.ErrRollback, nil} {
					err := bus.JoinTx(t.Context(), func(_ context.Context, tx cap.Tx) error {
						return errors.Join(tx.(*gorm.DB).Create(&invoice{Cents: 1}).Error, result)
					})
					if !errors.Is(err, result) {
						t.Errorf("got %v, want %v", err, result)
					}
				}
				wantRows(t, p.store.DB(), "invoices", 1)
			})
		})
	}
}
