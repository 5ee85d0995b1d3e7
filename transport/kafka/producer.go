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
	cfg    Config
	link   *link
	admin  *kgo.Client     // sends if a hook of the user allows no second client
	direct *directProducer // sends runs of a key, and everything once admin is retired

	mu                                  sync.Mutex
	current                             *producerClient // nil until it is needed
	uncompressed, adminRetired, stopped bool
}

type producerClient struct {
	*kgo.Client

	users    int  // guarded by producer.mu
	borrowed bool // it is producer.admin
}

func (c *producerClient) close() {
	if !c.borrowed {
		c.Close()
	}
}

// acquire returns the client, which the caller must release, or nil if records must go directly.
func (p *producer) acquire(direct bool) (c *producerClient, uncompressed bool, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
		return nil, false, kgo.ErrClientClosed
	}
	if !direct && !p.adminRetired {
		if p.current == nil {
			p.current = p.newClient()
		}
		c = p.current
		c.users++
	}
	return c, p.uncompressed, nil
}

func (p *producer) newClient() *producerClient {
	var opts []kgo.Opt
	if p.uncompressed {
		opts = append(opts, kgo.WithCompressor(nil), kgo.ProducerBatchCompression(kgo.NoCompression()))
	}
	client, err := p.cfg.newProducer(p.link, opts...)
	if err != nil { // the options themselves were valid for admin
		client = p.admin
	}
	return &producerClient{Client: client, borrowed: err != nil}
}

// produce returns one error per record, and whether a change of the producer may help it.
func (p *producer) produce(ctx context.Context, records []*outgoing, progress func()) (errs []error, changed []bool) {
	changed = make([]bool, len(records))
	c, uncompressed, err := p.acquire(slices.ContainsFunc(records, func(r *outgoing) bool { return r.after != nil }))
	if err != nil {
		return slices.Repeat([]error{err}, len(records)), changed
	}
	if c == nil {
		errs = p.direct.produce(ctx, records, uncompressed, progress)
	} else {
		defer p.release(c)
		errs = c.produce(ctx, records, progress)
		p.retryRejected(ctx, records, errs, uncompressed, progress)
	}
	for i, err := range errs {
		changed[i] = err != nil && p.adapt(ctx, c, uncompressed, err)
	}
	return errs, changed
}

// retryRejected corrects errs. In the client, one bad record fails its batch and all that wait
// behind it, including those of other sends.
func (p *producer) retryRejected(ctx context.Context, records []*outgoing, errs []error, uncompressed bool, progress func()) {
	var rejected []*outgoing
	var indexes []int
	for i, err := range errs {
		if isRejection(err) {
			rejected = append(rejected, records[i])
			indexes = append(indexes, i)
		}
	}
	if len(rejected) > 0 {
		for n, err := range p.direct.produce(ctx, rejected, uncompressed, progress) {
			errs[indexes[n]] = err
		}
	}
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

// adapt gives up compression, or the acquired client if there is one, where that may remedy err.
// It reports whether to try again at once.
func (p *producer) adapt(ctx context.Context, c *producerClient, uncompressed bool, err error) (again bool) {
	compression := !uncompressed && isAny(err, kerr.UnsupportedForMessageFormat, kerr.UnsupportedCompressionType)
	again = compression || isUnknownTopic(err)
	if !again && (c == nil || !needsOperator(err) || !c.refusedID(ctx)) {
		return false
	}
	p.mu.Lock()
	first := compression && !p.uncompressed
	retired := p.current
	if retired != nil && (retired == c || first) {
		p.current = nil
		p.adminRetired = retired.borrowed
		retired.users++
		defer p.release(retired)
	}
	p.uncompressed = p.uncompressed || compression
	p.mu.Unlock()
	if first {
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
		c.Produce(ctx, r.newRecord(ctx), func(_ *kgo.Record, err error) { results <- result{i, err} })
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
		} else if records[r.index].keyPartitions > 0 {
			c.ForceMetadataRefresh() // the client may not know the key's partition yet
		}
	}
	return errs
}
