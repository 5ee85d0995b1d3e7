package dashboard

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/operator"
)

const (
	// previewTime is how long one request for a confirmation counts. The next one continues the count.
	previewTime = 500 * time.Millisecond
	// searchWait is how long a request waits for the count of a retry, which cannot stop while it searches for later messages.
	searchWait = 1200 * time.Millisecond
	// searchListTime is how long such a count lists failed messages before it searches, because they share that search.
	searchListTime = 5 * time.Second
	// searchTimeout bounds such a count, and searchKept is how long its result waits for the next request.
	searchTimeout, searchKept = 5 * time.Minute, time.Minute
)

// dryRun returns the function that counts for a request. Its result has a Next if previewTime has ended it.
func (r *request) dryRun(run bulkChange) func(context.Context) (operator.Result, error) {
	b := operator.Bulk{DryRun: true, After: r.Form.Get("through"), ConfirmOvertaken: r.includesOvertaken()}
	exact := r.Form.Has("exact")
	return func(ctx context.Context) (operator.Result, error) {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		var partial operator.Result
		start := time.Now()
		b.Progress = operator.ProgressFunc(func(soFar operator.Result) {
			advanced := soFar.Next != "" && soFar.Next != b.After
			if advanced && time.Since(start) > previewTime && !exact {
				partial = soFar
				stop()
			}
		})
		result, err := run(ctx, b)
		if partial.Next != "" && errors.Is(err, context.Canceled) {
			return partial, nil
		}
		return result, err
	}
}

// searches has the counts that have outlasted their request, by the link that continues them. An instance of the dashboard
// that does not know a link counts by itself.
type searches struct {
	mu     sync.Mutex
	byLink map[string]*pendingSearch
}

type pendingSearch struct {
	done   chan struct{} // closed once the fields below are set
	result operator.Result
	err    error
}

func (r *request) countsInBackground() bool {
	return r.action() == operator.ActionRetry && !r.Form.Has("exact")
}

// preview makes a dry run. If that is still under way, it returns the parameter "search" for the request that waits on.
func (d *Dashboard) preview(ctx context.Context, r *request, run bulkChange) (_ operator.Result, search string, _ error) {
	count := r.dryRun(run)
	if !r.countsInBackground() {
		result, err := count(ctx)
		return result, "", err
	}
	return d.awaitSearch(ctx, r, query(r.Form).without(carriedSums()...), count)
}

// awaitSearch is preview for work that cannot stop while it searches for later messages. Its result depends only on the parameters in of.
func (d *Dashboard) awaitSearch(ctx context.Context, r *request, of query, count func(context.Context) (operator.Result, error)) (_ operator.Result, search string, _ error) {
	search = cmp.Or(r.Form.Get("search"), rand.Text())
	key := of.Link(r.page, "search", search)
	p, err := d.searches.join(ctx, &d.jobs, key, count)
	if err != nil {
		return operator.Result{}, "", err
	}
	select {
	case <-p.done:
		d.searches.forget(key, p)
		return p.result, "", p.err
	case <-time.After(searchWait):
		return operator.Result{}, search, nil
	case <-ctx.Done():
		return operator.Result{}, "", ctx.Err()
	}
}

// join returns the count with a key, and starts it if there is none.
func (s *searches) join(ctx context.Context, j *jobs, key string, count func(context.Context) (operator.Result, error)) (*pendingSearch, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.byLink[key]; p != nil {
		return p, nil
	}
	p := &pendingSearch{done: make(chan struct{})}
	err := j.start(ctx, func(ctx context.Context) {
		bounded, cancel := context.WithTimeout(ctx, searchTimeout)
		defer cancel()
		p.result, p.err = count(bounded)
		close(p.done)
		backoff.Sleep(ctx, searchKept)
		s.forget(key, p)
	})
	if err != nil {
		return nil, err
	}
	if s.byLink == nil {
		s.byLink = map[string]*pendingSearch{}
	}
	s.byLink[key] = p
	return p, nil
}

func (s *searches) forget(key string, p *pendingSearch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byLink[key] == p {
		delete(s.byLink, key)
	}
}
