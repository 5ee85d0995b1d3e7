package sqs

import (
	"sync"
	"time"

	"github.com/capbus/gocap/transport/internal/broker"
)

// pace adapts the receivers of a queue to a slow link or server. A poll that times out, or a
// message whose lease ends before its deletion, would otherwise be repeated forever.
type pace struct {
	minLease time.Duration

	mu                 sync.Mutex
	batch              int
	transfer, deletion time.Duration // of the last messages
}

// next returns how many messages to fetch, and for how many seconds to hide them.
func (p *pace) next() (batch int, lease int32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.batch, int32(max(p.minLease, 3*(p.transfer+p.deletion)+time.Second).Seconds())
}

// fetched records how long n messages took to arrive, after SQS had begun to answer.
func (p *pace) fetched(n int, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fitting := time.Duration(n) * min(p.minLease/3, broker.Timeout/2) / max(took, time.Millisecond)
	p.batch = max(1, min(int(fitting), 2*p.batch, maxBatch))
	p.transfer = took
}

func (p *pace) timedOut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.batch = 1
}

func (p *pace) deleted(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deletion = took
}
