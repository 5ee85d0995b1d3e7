package testenv

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// A ReplicaSet is three MongoDB servers of a test's own. To kill the primary, call Kill on the
// result of Primary; after Start, it joins again.
type ReplicaSet struct {
	URL     string    // of all members, without a database
	Members []*Server // the DSN of each connects to that member alone
}

// StartMongoDBReplicaSet runs three members for one test, and returns when they have a primary.
// They notice its loss after three seconds. Settings are as for StartMongoDB.
func StartMongoDBReplicaSet(tb testing.TB, settings ...string) *ReplicaSet {
	tb.Helper()
	k := mongoDB()
	k.ready = mongoAnswers
	set := &ReplicaSet{Members: startCluster(tb, k, func(int) []string { return settings })}
	var addrs, members []string
	for i, m := range set.Members {
		addrs = append(addrs, m.Addr)
		members = append(members, fmt.Sprintf(`{"_id": %d, "host": %q}`, i, m.Addr))
	}
	set.URL = "mongodb://" + strings.Join(addrs, ",") + "/?replicaSet=" + mongoSetName
	ctx, cancel := context.WithTimeout(tb.Context(), startTimeout)
	defer cancel()
	initiate := fmt.Sprintf(`{"replSetInitiate": {"_id": %q, "members": [%s], "settings": {"electionTimeoutMillis": 3000, "heartbeatIntervalMillis": 500}}}`,
		mongoSetName, strings.Join(members, ","))
	if _, err := mongoCommand(ctx, addrs[0], initiate); err != nil {
		tb.Fatal(err)
	}
	if _, err := set.Primary(ctx); err != nil {
		tb.Fatal(err)
	}
	return set
}

// Primary waits until a member takes writes, and returns it.
func (r *ReplicaSet) Primary(ctx context.Context) (primary *Server, err error) {
	err = until(ctx, func() error {
		for _, m := range r.Members {
			if !m.listens(ctx) {
				continue
			}
			if hello, err := mongoHello(ctx, m.Addr); err == nil && hello.Primary {
				primary = m
				return nil
			}
		}
		return errors.New("testenv: the replica set has no primary")
	})
	return primary, err
}

// StepDown makes the primary hand over to a member that has caught up, and returns when there is
// a primary again.
func (r *ReplicaSet) StepDown(ctx context.Context) error {
	err := until(ctx, func() error {
		primary, err := r.Primary(ctx)
		if err == nil {
			_, err = mongoCommand(ctx, primary.Addr, `{"replSetStepDown": 5, "secondaryCatchUpPeriodSecs": 4}`)
		}
		return err
	})
	if err == nil {
		_, err = r.Primary(ctx)
	}
	return err
}

// until repeats try until it succeeds or ctx ends.
func until(ctx context.Context, try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(err, context.Cause(ctx))
		case <-time.After(200 * time.Millisecond):
		}
	}
}
