package torture

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// lease is the FallbackWindow of the instances.
const lease = 2 * time.Second

// settings are those of one process.
type settings struct {
	Name               string   // of this life
	Database, Broker   string   // kinds
	DB, Queue          string   // addresses
	ViaDB              []string // dialled instead
	ViaQueue           string
	Version            string
	Publishes, Runs    bool // it places orders; it has an engine
	Handles            bool // the engine has subscriptions
	OnContextDB        bool // see contextShop
	Notes              string
	Log                string
	ClockOffset        time.Duration
	Broken             string // a safeguard that is switched off
	Pause              time.Duration
	Slow               time.Duration
	ReadyWhenReceiving bool
}

// child is a process that publishes, relays, consumes, or all of it.
type child struct {
	settings

	shop  shop
	store storage.Storage // of the shop
	tr    transport.Transport
	bus   *cap.Bus
	other *cap.Bus // twoHands
	notes *notes
	work  sync.WaitGroup // what is still to be cancelled
	crowd crowd
}

func instance(text string) error {
	ctx := context.Background()
	c := &child{}
	if err := json.Unmarshal([]byte(text), &c.settings); err != nil {
		return err
	}
	signal.Ignore(syscall.SIGXFSZ) // a full disk is an error, not the end
	var err error
	if c.notes, err = openNotes(c.Notes); err != nil {
		return err
	}
	end, err := c.open()
	if err != nil {
		return err
	}
	for c.Runs {
		if err = c.bus.Start(ctx); err == nil {
			break
		}
		c.notes.add("start", err.Error())
		time.Sleep(100 * time.Millisecond) // the database may be away
	}
	for c.ReadyWhenReceiving && !c.receives(ctx) {
		time.Sleep(20 * time.Millisecond) // the broker tells nobody
	}
	loading, quiet := context.WithCancel(ctx)
	defer quiet()
	var load sync.WaitGroup
	if c.Publishes {
		load.Go(func() { c.load(loading) })
		load.Go(func() { c.load(loading) })
	}
	if _, err := fmt.Fprintln(os.Stdout, "ready"); err != nil {
		return err
	}
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		switch in.Text() {
		case "quiet":
			quiet()
			load.Wait()
			c.work.Wait()
			c.notes.add("quiet")
		case fullPages: // SQLite sets it to what there is
			c.note(sqlOf(c.shop).Exec("PRAGMA max_page_count = 1").Error)
		case fullPool:
			c.crowd.arrive(ctx, c.shop)
		case freePool:
			c.crowd.leave()
		case fullFile:
			c.note(c.fileSize(false))
		case "free":
			c.note(errors.Join(c.fileSize(true), sqlOf(c.shop).Exec("PRAGMA max_page_count = 4294967294").Error))
		}
	}
	c.crowd.leave()
	quiet()
	load.Wait()
	c.work.Wait()
	if c.Runs {
		err = c.bus.Stop(ctx)
	}
	if c.other != nil {
		err = errors.Join(err, c.other.Stop(ctx))
	}
	return errors.Join(err, end())
}

// fileSize lets no file that this process writes get longer than half of the
// database, or sets no limit. Notes are short enough.
func (c *child) fileSize(free bool) error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit); err != nil {
		return err
	}
	limit.Cur = limit.Max
	if info, err := os.Stat(c.DB); err == nil && !free {
		limit.Cur = uint64(max(1<<20, info.Size()/2))
	}
	return syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit)
}

func (c *child) note(err error) {
	if err != nil {
		c.notes.add("error", err.Error())
	}
}

func (c *child) receives(ctx context.Context) bool {
	h := c.bus.Health(ctx)
	for _, g := range h.Groups {
		if g.Receivers == 0 {
			return false
		}
	}
	return len(h.Groups) > 0
}

func (c *child) open() (end func() error, err error) {
	db := find(databases(), func(d database) bool { return d.name == c.Database })
	kind := find(brokers(), func(b broker) bool { return b.name == c.Broker })
	if c.OnContextDB && db.openOwn != nil {
		db.open = db.openOwn
	}
	for c.shop, err = db.open(c.DB, c.ViaDB); err != nil; c.shop, err = db.open(c.DB, c.ViaDB) { // gorm's dialect of MySQL asks the server
		c.note(err)
		time.Sleep(100 * time.Millisecond) // the database may be away
	}
	if plain, ok := c.shop.(sqlShop); ok && c.OnContextDB && c.Broken == "" {
		c.shop = contextShop{plain, plain.store.ContextDB(), c}
	}
	c.store = c.shop.storage()
	tr, closeTransport, err := kind.open(c.Queue, c.ViaQueue)
	if err != nil {
		return nil, err
	}
	log, err := os.OpenFile(c.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	if v, ok := tr.(transport.Versioned); ok {
		tr = v.ForVersion(c.Version)
	}
	c.tr = tr
	opts := cap.Options{
		Storage: c.watched(), Transport: c.sending(), Registry: &subscribe.Registry{}, Version: c.Version,
		Logger:         slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelInfo})),
		FallbackWindow: lease, PollInterval: 200 * time.Millisecond, FailedRetryInterval: 100 * time.Millisecond,
		ImmediateRetries: 1, Concurrency: 4, SkipMigrations: true, StopTimeout: 15 * time.Second,
		OrderPerTopic:             true,
		KeyRun:                    keyRun(os.Getpid()),
		MaxOrderedBacklog:         60,
		MaxInboxBacklog:           50,          // reached after an outage
		CollectorCleaningInterval: time.Second, // nothing expires in a run
		FailedThresholdCallback:   c.callback,
		// Else a statement of a handler waits for ever on a connection that is forgotten.
		HandlerTimeout: 10*time.Second + c.Slow,
	}
	if c.Handles {
		opts.Subscriptions = c.subscriptions()
	}
	if c.Broken == "" {
		c.addTenants(&opts)
	}
	c.bus, err = cap.New(opts)
	if err == nil && c.Broken == twoHands {
		opts.Registry = &subscribe.Registry{}
		if c.other, err = cap.New(opts); err == nil {
			err = c.other.Start(context.Background())
		}
	}
	return func() error { return errors.Join(closeTransport(), c.shop.close(), log.Close()) }, err
}

// watched is the storage, which notes what explains a second run of an attempt.
func (c *child) watched() storage.Storage {
	s := faultstore.Wrap(c.store, (&storageWatcher{c: c, joins: map[storage.Box]int{}}).hooks())
	if c.Broken == "" {
		return s
	}
	return breakStorage(c, s)
}

func (c *child) sending() transport.Transport {
	if c.Broken == "" {
		return c.tr
	}
	return breakTransport(c.Broken, c.tr)
}

func find[T any](list []T, is func(T) bool) T { return list[slices.IndexFunc(list, is)] }

// storageWatcher notes this process's leases, its shared rows, and the inbox transactions
// whose end has failed, each of which is a failed attempt.
type storageWatcher struct {
	c     *child
	mu    sync.Mutex
	joins map[storage.Box]int
}

func (w *storageWatcher) hooks() faultstore.Hooks {
	return faultstore.Hooks{
		Join: w.join, Beat: w.beat, Begin: w.begin, Accept: w.accept, Share: w.share,
		SettleTx: func(ctx context.Context, tx storage.Tx, m storage.Member, o storage.Outcome) error {
			return w.ended(tx, tx.Settle(ctx, m, o))
		},
		Commit: func(tx storage.Tx) error { return w.ended(tx, tx.Commit()) },
	}
}

func (w *storageWatcher) join(ctx context.Context, in storage.Instance) (storage.Member, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.joins[in.Box]++; w.joins[in.Box] > 1 {
		w.c.notes.add("rejoin", in.Box.String())
	}
	begun := time.Now()
	m, err := w.c.store.Join(ctx, in)
	if err == nil && w.c.Broken != noHeartbeat { // no note may excuse that fault
		w.renewed(in.Box, begun)
	}
	return m, err
}

func (w *storageWatcher) beat(ctx context.Context, m faultstore.Member) error {
	begun := time.Now()
	err := m.Beat(ctx)
	if err == nil {
		w.renewed(m.Instance.Box, begun)
	}
	return err
}

// renewed notes when a lease expires. One that expired before its process was killed
// explains a second run, too.
func (w *storageWatcher) renewed(box storage.Box, begun time.Time) {
	w.c.notes.add("lease", box.String(), strconv.FormatInt(begun.Add(lease).UnixMicro(), 10))
}

// errNoTx means that a handler's transaction could not begin, which is not an attempt.
var errNoTx = errors.New("no inbox transaction")

func (w *storageWatcher) begin(ctx context.Context) (storage.Tx, error) {
	tx, err := w.c.store.Begin(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoTx, err)
	}
	return tx, nil
}

// attemptKey is the key in txValues under which a handler describes its attempt.
type attemptKey struct{}

// txValues returns a map that lasts as long as the transaction.
func txValues(tx storage.Tx) *sync.Map {
	notifier, _ := storage.As[storage.EndNotifier](tx)
	return notifier.TxValues()
}

func (w *storageWatcher) ended(tx storage.Tx, err error) error {
	if attempt, ok := txValues(tx).Load(attemptKey{}); ok && err != nil && !errors.Is(err, storage.ErrLost) {
		w.c.notes.add("fail", attempt.(string))
	}
	return err
}

// notes are lines in a file: they outlive the process, whatever the database
// does.
type notes struct{ file *os.File }

func openNotes(path string) (*notes, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600) //nolint:gosec // a file of the test
	return &notes{f}, err
}

func (n *notes) add(words ...string) {
	line := fmt.Sprintln(time.Now().UnixMicro(), strings.ReplaceAll(strings.Join(words, " "), "\n", " "))
	if _, err := n.file.WriteString(line); err != nil {
		fmt.Fprintln(os.Stderr, "notes:", err)
	}
}
