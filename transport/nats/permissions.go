package nats

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/capbus/gocap/transport/internal/broker"
)

// A feature is something that a transport does only if its user has the permissions.
type feature int

const (
	featureMarkers feature = iota
	featureLocks
	featureReplication
	featureTrimming
	featureSubjectTrimming
	featureLookup
	featureReserve
	featureRepair
	featureHandover
	featureSubjects
	featureOtherStreams
)

// features has the subjects of each feature, and the consequence of a refusal.
var features = [...]struct { //nolint:gochecknoglobals // a constant table
	subjects *regexp.Regexp
	without  string
}{
	featureMarkers:         {apiSubjects(`CONSUMER\.\w+\.KV_[^.]+\.trimmed`), "a full server is not trimmed"},
	featureLocks:           {apiSubjects(`CONSUMER\.[\w.]+\.KV_[^.]+\.lease-`), "ordered groups wait while the server is full"},
	featureReplication:     {apiSubjects(`STREAM\.UPDATE\.KV_`), "the bucket gets no more replicas"},
	featureTrimming:        {apiSubjects(`STREAM\.PURGE|CONSUMER\.(LIST|\w+\.[^.]+\.` + probePrefix + `)`), "old messages are not deleted"},
	featureSubjectTrimming: {apiSubjects(`(STREAM\.MSG|DIRECT)\.GET\.([^K]|K[^V]|KV[^_])`), "some old messages are kept behind unread ones of other subjects"},
	featureLookup:          {apiSubjects(`STREAM\.NAMES`), "in a cluster, messages for a subject without a stream wait in the outbox"},
	featureReserve:         {apiSubjects(`CONSUMER\.LIST`), "subjects that no group reads can fill the stream"},
	featureRepair:          {apiSubjects(`STREAM\.(PURGE|DELETE)|CONSUMER\.\w+\.[^.]+\.` + repairLock), "a new stream that has lost its files is not replaced; if it confirms nothing, restart the server"},
	featureHandover:        {apiSubjects(`CONSUMER\.LIST`), "a new group finds the consumers of .NET CAP only for its own topics and the stream's subjects"},
	featureSubjects:        {apiSubjects(`STREAM\.UPDATE\.([^K]|K[^V]|KV[^_])`), "subscribed topics are not added to the stream's subjects"},
	featureOtherStreams:    {apiSubjects(`STREAM\.LIST`), "a publisher does not check whether other streams can lose messages"},
}

func apiSubjects(pattern string) *regexp.Regexp {
	return regexp.MustCompile(`Publish to "\$JS\.API\.(` + pattern + `)`)
}

// essential matches the refusals that leave a transport unable to work, unless a feature matches too.
var essential = regexp.MustCompile(`Subscription to "|Publish to "\$(KV|JS\.ACK\.|JS\.API\.(INFO|STREAM\.(INFO|CREATE|MSG\.GET\.KV_)|CONSUMER\.(INFO|CREATE|MSG)))`)

func isEssential(refusal string) bool {
	for _, f := range features {
		if f.subjects.MatchString(refusal) {
			return false
		}
	}
	return essential.MatchString(refusal) && !strings.Contains(refusal, ackProbe+`"`)
}

func isDenied(err error) bool { return errors.Is(err, natsgo.ErrPermissionViolation) }

// denials ends calls when the server refuses a subject. The server reports that only to the
// connection, so the request itself would time out as in an outage.
type denials struct {
	watchers sync.Map // set of *watcher
}

type watcher struct {
	matches func(refusal string) bool
	cancel  context.CancelCauseFunc
}

func (d *denials) watch(ctx context.Context, matches func(refusal string) bool) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	w := &watcher{matches, cancel}
	d.watchers.Store(w, true)
	return ctx, func() { d.watchers.Delete(w); cancel(nil) }
}

func (d *denials) notify(err error) {
	for key := range d.watchers.Range {
		if w := key.(*watcher); errors.Is(err, natsgo.ErrMaxSubscriptionsExceeded) || isDenied(err) && w.matches(err.Error()) {
			w.cancel(err)
		}
	}
}

// refusal is why a feature is off.
type refusal struct {
	err error
	at  time.Time
}

// try runs the requests of a feature, and returns at once if the server refuses one. The server
// logs each refusal, so it is asked again only after a while.
func (t *Transport) try(ctx context.Context, f feature, call func(context.Context) error) error {
	if last := t.refusals[f].Load(); last != nil && time.Since(last.at) < trimIntervals*t.cfg.RefreshInterval {
		return last.err
	}
	ctx, stop := t.conn.denials.watch(ctx, features[f].subjects.MatchString)
	defer stop()
	err := call(ctx)
	if cause := context.Cause(ctx); err != nil && isDenied(cause) && features[f].subjects.MatchString(cause.Error()) {
		t.refusals[f].Store(&refusal{cause, time.Now()})
		return cause
	}
	if ctx.Err() == nil {
		t.refusals[f].Store(nil)
	}
	return err
}

// missingPermissions describes the features that are off.
func (t *Transport) missingPermissions() (notes []string) {
	for f := range t.refusals {
		if last := t.refusals[f].Load(); last != nil {
			_, subject, _ := strings.Cut(last.err.Error(), "Publish to ")
			notes = append(notes, fmt.Sprintf("the NATS user may not publish to %s, so %s; see docs/nats.md", subject, features[f].without))
		}
	}
	return notes
}

// denial returns the connection's last error if that refused a subject.
func denial(conn *natsgo.Conn, subject string) error {
	if err := conn.LastError(); isDenied(err) && strings.Contains(err.Error(), strconv.Quote(subject)) {
		return err
	}
	return nil
}

// ackProbe ends the subject of an acknowledgement for a message that does not exist.
const ackProbe = ".0.0.0.0.0"

// checkPermission publishes what the server ignores: a request without a reply subject, or
// progress on a message that does not exist.
func checkPermission(ctx context.Context, conn *natsgo.Conn, subject string) error {
	earlier := denial(conn, subject)
	if err := errors.Join(conn.Publish(subject, []byte("+WPI")), broker.Within(ctx, conn.FlushWithContext)); err != nil {
		return err
	}
	if err := denial(conn, subject); !errors.Is(err, earlier) {
		return err
	}
	return nil
}

// checkSubscriptions opens as many subscriptions as the requests and a number of groups will need.
func checkSubscriptions(ctx context.Context, conn *natsgo.Conn, groups int) error {
	earlier := conn.LastError()
	for range 1 + groups - conn.NumSubscriptions() {
		sub, err := conn.SubscribeSync(conn.NewInbox())
		if err != nil {
			return err
		}
		defer func() { _ = sub.Unsubscribe() }() // it fails only on a closed connection
	}
	if err := broker.Within(ctx, conn.FlushWithContext); err != nil {
		return err
	}
	if err := conn.LastError(); errors.Is(err, natsgo.ErrMaxSubscriptionsExceeded) && !errors.Is(err, earlier) {
		return err
	}
	return nil
}
