package sqlqueue

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/wmpublish"
)

const (
	// maxRows and maxBytes bound one statement that sends.
	maxRows  = 500
	maxBytes = 8 << 20
	// maxTries bounds how often a Send reads the bindings because they have
	// changed: each time an instance has declared something.
	maxTries = 10
	// maxIDBytes fits MySQL's MEDIUMBLOB. maxRowBytes stays below PostgreSQL's limit of
	// 1 GiB for a statement.
	maxIDBytes  = 1<<24 - 1
	maxRowBytes = 1000 << 20
)

// sending is a message of a Send and its outcome.
type sending struct {
	msg *transport.Message
	err error
	// before is the previous message of its topic and ordering key, if there is one.
	before *sending
}

var errBehind = fmt.Errorf("%w: an earlier message with its ordering key was not stored", transport.ErrBusy)

// Send commits messages in batches, with a delivery row for each matching group. Without
// such a group the result is transport.ErrUnroutable. Ids are not deduplicated.
//
// A message is rejected only for its own size or encoding; later ones with its topic and
// ordering key then get transport.ErrBusy. Every database error is
// transport.ErrUnavailable, and no later message of the call is stored after one.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	all := make([]*sending, len(msgs))
	var good []*sending
	last := map[[2]string]*sending{}
	for i, m := range msgs {
		all[i] = &sending{msg: m, err: t.check(m)}
		if key := [2]string{m.Topic, m.Headers[transport.HeaderKey]}; key[1] != "" {
			all[i].before, last[key] = last[key], all[i]
		}
		if all[i].err == nil {
			good = append(good, all[i])
		}
	}
	ctx, cancel := t.untilClosed(ctx)
	defer cancel()
	unsent, err := t.send(ctx, good)
	for _, s := range unsent {
		s.err = unavailable(err)
	}
	errs := make([]error, len(all))
	for i, s := range all {
		errs[i] = s.err
	}
	return errs
}

// portion is how many of them one statement takes.
func portion(all []*sending, maxBytes int) int {
	bytes := 0
	for i, s := range all {
		bytes += sizeBound(s.msg)
		if i == maxRows || i > 0 && bytes > maxBytes {
			return i
		}
	}
	return len(all)
}

// sizeBound is an upper bound of the stored size. JSON needs up to six bytes for one.
func sizeBound(m *transport.Message) int {
	n := len(m.Topic) + len(m.ID) + len(m.Body)
	for k, v := range m.Headers {
		n += 6 * (len(k) + len(v) + 1)
	}
	return n
}

func (t *Transport) check(m *transport.Message) error {
	switch err := transport.CheckTopic(m.Topic); {
	case err != nil:
		return refused(err)
	case !isText(m.ID):
		return refused(fmt.Errorf("id %q is not valid UTF-8 without NUL", m.ID))
	case len(m.Body) > t.cfg.MaxMessageBytes:
		return refused(fmt.Errorf("body has %d bytes; at most %d are allowed (Config.MaxMessageBytes)", len(m.Body), t.cfg.MaxMessageBytes))
	case len(m.ID) > maxIDBytes || sizeBound(m) > maxRowBytes:
		return refused(errors.New("the id or the headers are too large to store"))
	}
	for k, v := range m.Headers {
		if !isText(k) || !isText(v) {
			return refused(fmt.Errorf("header %q is not valid UTF-8 without NUL", k))
		}
	}
	return nil
}

// send stores messages in portions. It stops at the first error of the database, so
// that later messages do not overtake those that failed.
//
// No server error code proves that a message is at fault: exhausted sequences, missing
// partitions and transaction ID wraparound all use the codes of invalid data.
func (t *Transport) send(ctx context.Context, all []*sending) (unsent []*sending, err error) {
	for len(all) > 0 {
		if err := t.ready(ctx); err != nil {
			return all, err
		}
		n := portion(all, t.dialect.maxBytes())
		if err := t.store(ctx, all[:n]); err != nil {
			t.verified.Store(false) // the tables or the server's limits may have changed
			if size := (*sizeError)(nil); n > 1 || !errors.As(err, &size) {
				return all, err
			}
			all[0].err = refused(err)
		}
		all = all[n:]
	}
	return nil, nil
}

// store writes them. Without an error, each has its outcome.
func (t *Transport) store(ctx context.Context, all []*sending) error {
	msgs := make([]*transport.Message, len(all))
	for i, s := range all {
		msgs[i] = s.msg
	}
	for try := range maxTries {
		groups, generation, err := t.routesOf(ctx, t.version, msgs, try > 0)
		if err != nil {
			return err
		}
		in := &insertion{generation: generation}
		woken := map[int64]struct{}{}
		for i, m := range msgs {
			all[i].err = nil
			if len(groups[i]) == 0 {
				all[i].err = errUnroutable(m.Topic)
				continue
			}
			if before := all[i].before; before != nil && before.err != nil {
				all[i].err = errBehind
				continue
			}
			in.msgs = append(in.msgs, m)
			in.groups = append(in.groups, groups[i])
			for _, g := range groups[i] {
				woken[g] = struct{}{}
			}
		}
		var done bool
		if len(in.msgs) > 0 {
			done, err = t.dialect.insert(ctx, in)
		} else {
			generation, err = t.generation(ctx)
			done = generation == in.generation
		}
		if err != nil {
			return err
		}
		if done {
			t.wake(woken)
			return nil
		}
	}
	return errUnsettled
}

// executor is a pool whose ExecContext is a function: Watermill's Publisher runs
// its statement without a context, and does not report what it did.
type executor struct {
	*sql.DB

	exec func(query string, args []any) (sql.Result, error)
}

func (e executor) ExecContext(_ context.Context, query string, args ...any) (sql.Result, error) {
	return e.exec(query, args)
}

// Publish implements Watermill's message.Publisher. It returns nil when all messages are
// stored, and otherwise the joined errors with their ids. It stops waiting when the
// context of any message ends. The UUID and the given topic override the metadata.
func (t *Transport) Publish(topic string, messages ...*message.Message) error {
	return wmpublish.Send(t, topic, messages)
}
