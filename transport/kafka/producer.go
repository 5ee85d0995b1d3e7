package kafka

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// producer owns the client that sends, and replaces it after errors that it never recovers from.
//
// A client refuses a topic that was created again. Purging the topic from the client would
// restart its sequence numbers under the same producer id, and if the topic has not changed
// after all, the broker confirms the next records as duplicates without storing them.
type producer struct {
	cfg   Config
	link  *link
	admin *kgo.Client // sends if a hook of the user allows no second client

	mu                    sync.Mutex
	current               *producerClient // nil until it is needed
	uncompressed, stopped bool
}

type producerClient struct {
	*kgo.Client

	users        int // guarded by producer.mu
	uncompressed bool
	borrowed     bool // it is producer.admin
}

func (c *producerClient) close() {
	if !c.borrowed {
		c.Close()
	}
}

// acquire returns the client, which the caller must release.
func (p *producer) acquire() (*producerClient, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
		return nil, kgo.ErrClientClosed
	}
	if p.current == nil {
		p.current = p.newClient(p.uncompressed)
	}
	p.current.users++
	return p.current, nil
}

func (p *producer) newClient(uncompressed bool, opts ...kgo.Opt) *producerClient {
	if uncompressed {
		opts = append(opts, kgo.WithCompressor(nil), kgo.ProducerBatchCompression(kgo.NoCompression()))
	}
	client, err := p.cfg.newProducer(p.link, opts...)
	if err != nil { // the options themselves were valid for admin
		client = p.admin
	}
	return &producerClient{Client: client, uncompressed: uncompressed, borrowed: err != nil}
}

// produce returns one error per record. One bad record fails its batch and all that wait behind
// it, so rejected records are tried again one by one, on a client that no other send shares.
func (p *producer) produce(ctx context.Context, c *producerClient, records []*outgoing, progress func()) []error {
	errs := c.produce(ctx, records, progress)
	if !slices.ContainsFunc(errs, isRejection) {
		return errs
	}
	// The broker would remember a producer id for a day.
	private := p.newClient(c.uncompressed, kgo.DisableIdempotentWrite())
	defer private.close()
	for i, err := range errs {
		if isRejection(err) {
			errs[i] = private.produce(ctx, records[i:i+1], progress)[0]
		}
	}
	return errs
}

func (p *producer) release(c *producerClient) {
	p.mu.Lock()
	c.users--
	retired := c.users == 0 && c != p.current
	p.mu.Unlock()
	if retired {
		c.close()
	}
}

// replace retires an acquired client if another may succeed where it has failed. It reports
// whether to try again at once.
func (p *producer) replace(ctx context.Context, c *producerClient, err error) (again bool) {
	compression := !c.uncompressed && isAny(err, kerr.UnsupportedForMessageFormat, kerr.UnsupportedCompressionType)
	again = compression || isUnknownTopic(err)
	if !again && (!needsOperator(err) || !c.refusedID(ctx)) {
		return false
	}
	p.mu.Lock()
	first := p.current == c
	if first {
		p.current, p.uncompressed = nil, p.uncompressed || compression
	}
	p.mu.Unlock()
	if first && compression {
		p.cfg.Logger.WarnContext(ctx, "Kafka refuses compressed records; sending without compression", slog.Any("err", err))
	}
	return again
}

// refusedID reports whether the broker has refused the client a producer id. The client never
// asks again, even after a permission was granted.
func (c *producerClient) refusedID(ctx context.Context) bool {
	_, _, err := c.ProducerID(ctx)
	return needsOperator(err)
}

func (p *producer) close() {
	p.mu.Lock()
	c := p.current
	p.stopped = true
	p.mu.Unlock()
	if c != nil {
		c.close()
	}
}

var errUnconfirmed = errors.New("the broker did not confirm the record in time")

// produce returns one error per record, and calls progress for each confirmation. Unlike
// ProduceSync, it returns as soon as ctx ends.
func (c *producerClient) produce(ctx context.Context, records []*outgoing, progress func()) []error {
	type result struct {
		index int
		err   error
	}
	discover(ctx, c.Client)
	results := make(chan result, len(records))
	for i, r := range records {
		c.Produce(ctx, r.encode(), func(_ *kgo.Record, err error) { results <- result{i, err} })
	}
	errs := slices.Repeat([]error{errUnconfirmed}, len(records))
	for range records {
		var r result
		select {
		case r = <-results:
		case <-ctx.Done():
			if len(results) == 0 {
				return errs
			}
			r = <-results
		}
		if !isAny(r.err, context.Canceled, context.DeadlineExceeded, kgo.ErrRecordRetries) {
			errs[r.index] = r.err
		}
		if r.err == nil {
			progress()
		}
	}
	return errs
}
