package payload

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/internal/util/setting"
	"github.com/capbus/gocap/transport"
)

const (
	// renameStreak is the number of bodies that establish a field, and then its absence.
	renameStreak = 20

	// These bound the work and the memory of one subscription.
	bodiesPerSecond = 100
	bytesPerSecond  = 256 << 10
	maxTopics       = 100
	maxNames        = 200
	maxNameBytes    = 100
)

// Rename is a field of the handler's struct that a topic's bodies have lost, and a name that they have gained.
type Rename struct{ Topic, From, To string }

// renameWatch notices a publisher that has renamed a field, after which the handler would silently get zero.
type renameWatch struct {
	mu            sync.Mutex
	second        time.Time // the start of the one that bodies and bytes count
	bodies, bytes int
	topics        map[string]*topicFields
}

// topicFields holds folded names.
type topicFields struct {
	learned int // bodies, up to renameStreak
	lastID  string
	known   map[string]bool // in any of the first bodies
	absent  map[string]int  // the fields in all of them, and how many bodies in a row have lacked each
	novel   map[string]int  // the other names, and how many bodies in a row have had each
}

// observe samples a body that has been decoded.
func (w *renameWatch) observe(s *shape, m *transport.Message, body []byte) []Rename {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.second) >= time.Second {
		w.second = time.Now()
		w.bodies = 0
		w.bytes = 0
	}
	if w.bodies >= bodiesPerSecond || w.bytes >= bytesPerSecond {
		return nil
	}
	t := w.topic(s, m.Topic)
	if t == nil || len(t.absent) == 0 || m.ID != "" && m.ID == t.lastID { // a retry is no further evidence
		return nil
	}
	t.lastID = m.ID
	w.bodies++
	w.bytes += len(body)
	members := jsonbody.Members(body)
	if members == nil || len(members) > maxNames {
		return nil
	}
	return t.observe(s, m.Topic, members)
}

func (w *renameWatch) topic(s *shape, name string) *topicFields {
	if t := w.topics[name]; t != nil || len(w.topics) == maxTopics {
		return t
	}
	t := &topicFields{known: map[string]bool{}, absent: map[string]int{}}
	for field := range s.expected {
		t.absent[field] = 0
	}
	if w.topics == nil {
		w.topics = map[string]*topicFields{}
	}
	w.topics[name] = t
	return t
}

func (t *topicFields) observe(s *shape, topic string, members map[string]json.RawMessage) (renames []Rename) {
	spelled := make(map[string]string, len(members))
	for name := range members {
		if len(name) <= maxNameBytes {
			spelled[s.fold(name)] = name
		}
	}
	if t.learned < renameStreak {
		t.learned++
		for name := range spelled {
			t.known[name] = true
		}
		maps.DeleteFunc(t.absent, func(field string, _ int) bool { return spelled[field] == "" })
		return nil
	}
	novel := map[string]int{}
	for name := range spelled {
		if !t.known[name] && !s.has(name) { // a handler that reads both names is prepared
			novel[name] = t.novel[name] + 1
		}
	}
	t.novel = novel
	for field := range t.absent {
		t.absent[field]++
		if spelled[field] != "" {
			t.absent[field] = 0
		}
		if t.absent[field] < renameStreak {
			continue
		}
		if name := t.successor(field); name != "" {
			renames = append(renames, Rename{topic, s.expected[field], spelled[name]})
		}
	}
	return renames
}

// successor returns the established new name that is most like a field, or "".
func (t *topicFields) successor(field string) string {
	names := slices.Sorted(maps.Keys(t.novel))
	return setting.Closest(field, slices.DeleteFunc(names, func(name string) bool { return t.novel[name] < renameStreak }), maxNameBytes)
}
