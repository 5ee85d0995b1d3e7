package gormstore

import (
	"cmp"
	"context"
	"errors"

	"gorm.io/gorm"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// This file keeps a member from acting on a commit that it can see, but that a crash can still undo.
// Claims and takeovers need nothing, because they write what they return.

var errNoHeartbeat = errors.New("the instance's heartbeat is missing, so it cannot wait for the disk")

func (m *member) flushQuery() (dialect.Query, bool) {
	if d, ok := m.s.d.(dialect.Flusher); ok {
		return d.Flush(m.owner)
	}
	return dialect.Query{}, false
}

// readDurable reads rows into r, and returns those of the outbox only when they are on the disk. The read and the flush
// share a connection, so that a restart of the server between them is an error.
func (m *member) readDurable(ctx context.Context, r *dialect.Reader, q dialect.Query) (err error) {
	flush, needed := m.flushQuery()
	if !needed || m.box != storage.Outbox {
		return q.Into(ctx, m.s.reads, r)
	}
	conn, release, err := m.s.pollSession(ctx)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, release(err == nil)) }()
	before := len(r.Records)
	if err := q.Into(ctx, conn, r); err != nil || len(r.Records) == before {
		return err
	}
	return flushed(flush.Affected(ctx, conn))
}

// pollSession is session, but takes a kept connection of a crowded pool, so that a poll does not queue with the application.
func (s *Store) pollSession(ctx context.Context) (conn gorm.ConnPool, release func(sound bool) error, err error) {
	kept, err := s.kept.takeForEngine(ctx)
	if err != nil {
		return nil, nil, err
	}
	if kept != nil {
		return kept.Value, func(sound bool) error {
			kept.Return(sound)
			return nil
		}, nil
	}
	conn, end, err := s.session(ctx)
	return conn, func(bool) error { return end() }, err
}

// flushDuplicates is called before received messages are acknowledged without a write. Their first
// copies may not be on the disk yet.
func (m *member) flushDuplicates(ctx context.Context) error {
	flush, needed := m.flushQuery()
	if !needed {
		return nil
	}
	return flushed(m.s.execOne(ctx, flush))
}

func flushed(rows int64, err error) error {
	if err == nil && rows == 0 {
		return errNoHeartbeat
	}
	return err
}
