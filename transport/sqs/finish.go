package sqs

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// finishTimeout limits how long Finish delays a stop.
	finishTimeout = 5 * time.Second
	// finishRate is the most listings per second of Finish, a third of the account's quota.
	finishRate = 10
)

var _ transport.Finisher = (*Transport)(nil)

// Finish implements transport.Finisher. It lists the topics that were sent to since their last listing,
// for up to five seconds. It logs an error for each that was deleted and created again, and a warning
// with those that it could not list.
func (t *Transport) Finish(ctx context.Context) {
	var routes []*route
	for _, known := range t.routes.Range {
		routes = append(routes, known.(*route))
	}
	routes = slices.DeleteFunc(routes, (*route).settled)
	slices.SortFunc(routes, func(a, b *route) int { return strings.Compare(a.topic, b.topic) })
	ctx, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	routes, err := t.listAll(ctx, routes)
	if len(routes) == 0 {
		return
	}
	var topics []string
	for _, r := range routes {
		n, since := r.unlistedMessages()
		topics = append(topics, fmt.Sprintf("%s (%d since %s)", r.topic, n, since))
	}
	t.cfg.Logger.WarnContext(ctx, "the last messages to some SNS topics could not be checked; requeue them if their topic was deleted and created again",
		slog.String("topics", strings.Join(topics, ", ")), slog.Any("err", err))
}

// listAll lists topics within the quota. It returns those that remain, and why.
func (t *Transport) listAll(ctx context.Context, routes []*route) (failed []*route, cause error) {
	if err := t.usable(); err != nil {
		return routes, err
	}
	for rate := finishRate; len(routes) > 0; {
		next, round := time.Now().Add(time.Second), routes[:min(rate, len(routes))]
		_ = concurrently(round, rate, func(r *route) error { t.relist(ctx, r); return nil })
		routes = routes[len(round):]
		succeeded, limited := 0, false
		for _, r := range round {
			switch err := r.listingError(); {
			case err == nil:
				succeeded++
			case kindOf(err) == throttled:
				routes = append(routes, r)
				cause = err
				limited = true
			default:
				failed = append(failed, r)
				cause = err
			}
		}
		if len(routes) == 0 || succeeded == 0 && !limited { // a stop does not wait for a broker that is down
			break
		}
		rate = min(finishRate, 2*rate)
		if limited {
			rate = max(1, succeeded)
		}
		if deadline, _ := ctx.Deadline(); !next.Before(deadline) || broker.Sleep(ctx, time.Until(next)) != nil {
			cause = cmp.Or(cause, ctx.Err(), context.DeadlineExceeded)
			break
		}
	}
	return append(failed, routes...), cause
}

// relist lists a topic however recent its last listing is.
func (t *Transport) relist(ctx context.Context, r *route) {
	r.mu.Lock()
	r.expires = time.Time{}
	r.mu.Unlock()
	_, _ = t.findTarget(ctx, r) // its result concerns the next message
}

func (r *route) listingError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failure
}
