package processor

import (
	"cmp"
	"container/heap"
	"time"

	"github.com/capbus/gocap/storage"
)

// request is a scheduled poll of a key.
type request struct {
	key string
	at  time.Time // not before
	// The poll repeats with a backoff until ends, while another instance owns the head or,
	// if missing is set, while there is none.
	missing       bool
	wait, maxWait time.Duration
	ends          time.Time
	// next means that the previous row has just completed, so the head is untried.
	next      bool
	took      time.Duration // by the previous key run
	succeeded storage.ID    // the previous row, if its success is stored
	alone     int           // see keyRun
	index     int           // in requests.order
	lateIndex int           // in requests.latest
}

// requests holds the scheduled polls of a queue, earliest first.
type requests struct {
	byKey  map[string]*request
	order  requestHeap
	latest latestFirst
}

// put adds a request or merges it with an existing one. If there are too many, the one that
// waits longest is left to the scan. put reports false if a regular scan may be too late for that.
func (s *requests) put(a request) bool { return s.putWithin(a, maxRequests) }

func (s *requests) putWithin(a request, limit int) bool {
	if was := s.byKey[a.key]; was != nil {
		if a.ends.After(was.ends) {
			was.ends = a.ends
			was.wait = a.wait
			was.maxWait = a.maxWait
		}
		was.missing = was.missing || a.missing
		was.next = was.next || a.next
		was.took = max(was.took, a.took)
		was.succeeded = cmp.Or(a.succeeded, was.succeeded)
		was.alone = max(a.alone, was.alone)
		if a.at.Before(was.at) {
			was.at = a.at
			heap.Fix(&s.order, was.index)
			heap.Fix(&s.latest, was.lateIndex)
		}
		return true
	}
	inTime := true
	if len(s.order) >= maxRequests {
		if last := s.latest.requestHeap[0]; last.at.After(later(a.at, time.Now())) {
			s.drop(last)
			inTime = time.Until(last.at) > minLookahead
		} else if len(s.order) >= limit {
			return time.Until(a.at) > minLookahead
		}
	}
	if s.byKey == nil {
		s.byKey = map[string]*request{}
	}
	s.byKey[a.key] = &a
	heap.Push(&s.order, &a)
	heap.Push(&s.latest, &a)
	return inTime
}

func (s *requests) drop(a *request) {
	heap.Remove(&s.order, a.index)
	heap.Remove(&s.latest, a.lateIndex)
	delete(s.byKey, a.key)
}

// due takes up to n off whose time has come.
func (s *requests) due(now time.Time, n int) []*request {
	var list []*request
	for len(list) < n && len(s.order) > 0 && !s.order[0].at.After(now) {
		a := s.order[0]
		s.drop(a)
		list = append(list, a)
	}
	return list
}

// again returns the next request of the backoff, unless it has ended.
func (a *request) again(now time.Time, least, maxWait time.Duration) (request, bool) {
	if now.After(a.ends) {
		return request{}, false
	}
	b := *a
	b.next = false
	b.at = now.Add(min(max(a.wait, least), maxWait))
	b.wait = min(2*a.wait, a.maxWait)
	return b, true
}

type requestHeap []*request

func (h requestHeap) Len() int           { return len(h) }
func (h requestHeap) Less(i, j int) bool { return h[i].at.Before(h[j].at) }

func (h requestHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index = i
	h[j].index = j
}

func (h *requestHeap) Push(x any) {
	a := x.(*request)
	a.index = len(*h)
	*h = append(*h, a)
}

func (h *requestHeap) Pop() any {
	old := *h
	n := len(old) - 1
	a := old[n]
	old[n] = nil
	*h = old[:n]
	return a
}

// latestFirst is a heap in the opposite order.
type latestFirst struct{ requestHeap }

func (h *latestFirst) Less(i, j int) bool { return h.requestHeap.Less(j, i) }

func (h *latestFirst) Swap(i, j int) {
	list := h.requestHeap
	list[i], list[j] = list[j], list[i]
	list[i].lateIndex = i
	list[j].lateIndex = j
}

func (h *latestFirst) Push(x any) {
	a := x.(*request)
	a.lateIndex = h.Len()
	h.requestHeap = append(h.requestHeap, a)
}
