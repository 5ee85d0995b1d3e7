package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var errBehind = errors.New("an earlier message of the key was not stored")

// directProducer sends record batches that it forms itself. A broker appends a batch whole or not
// at all, so a record that shares a batch with its predecessor, or waits until that is confirmed,
// cannot pass it. Client.Produce cannot promise that: a partition's buffer may fail between two
// calls, and the next record then starts a new one.
//
// It has no producer id, so a repeated batch may be stored twice.
type directProducer struct {
	client     *kgo.Client
	router     *router
	link       *link
	hooks      []kgo.Hook
	compressor kgo.Compressor // may be nil
	timeout    time.Duration
	maxBytes   int // of a request
}

func newDirectProducer(t *Transport) *directProducer {
	d := &directProducer{client: t.client, router: newRouter(t), link: t.link, maxBytes: int(t.cfg.MaxMessageBytes)}
	d.hooks, _ = t.client.OptValue(kgo.WithHooks).([]kgo.Hook)
	d.compressor, _ = t.client.OptValue(kgo.WithCompressor).(kgo.Compressor)
	d.timeout, _ = t.client.OptValue(kgo.ProduceRequestTimeout).(time.Duration)
	return d
}

// directRecord is a record during one call of directProducer.produce.
type directRecord struct {
	*outgoing

	record   *kgo.Record
	leader   int32
	previous *directRecord // stands for outgoing.after, if that is part of the call
	batch    *batch        // the last that had it
	maxBatch int           // the number of records in a batch that it starts
	done     bool
	result   error
}

type batch struct {
	partition

	records []*directRecord
}

// produce returns one error per record. It halves a rejected batch until the bad record is alone.
func (d *directProducer) produce(ctx context.Context, records []*outgoing, uncompressed bool, progress func()) []error {
	all, now := make([]*directRecord, len(records)), time.Now().Truncate(time.Millisecond)
	byOutgoing := make(map[*outgoing]*directRecord, len(records))
	for i, r := range records {
		all[i] = &directRecord{outgoing: r, record: r.newRecord(ctx), previous: byOutgoing[r.after], maxBatch: len(records), result: errUnconfirmed}
		byOutgoing[r] = all[i]
		all[i].record.Timestamp = now
		eachHook(d.hooks, func(h kgo.HookProduceRecordBuffered) { h.OnProduceRecordBuffered(all[i].record) })
	}
	d.router.route(ctx, all)
	for _, r := range all {
		if !r.done {
			eachHook(d.hooks, func(h kgo.HookProduceRecordPartitioned) { h.OnProduceRecordPartitioned(r.record, r.leader) })
		}
	}
	for ctx.Err() == nil {
		requests := d.nextRequests(all)
		if len(requests) == 0 {
			break
		}
		var sending sync.WaitGroup
		for leader, batches := range requests {
			sending.Go(func() { d.send(ctx, leader, batches, uncompressed, progress) })
		}
		sending.Wait()
	}
	errs := make([]error, len(all))
	for i, r := range all {
		errs[i] = r.result
		if isAny(r.result, context.Canceled, context.DeadlineExceeded) {
			errs[i] = errUnconfirmed
		}
		eachHook(d.hooks, func(h kgo.HookProduceRecordUnbuffered) { h.OnProduceRecordUnbuffered(r.record, errs[i]) })
	}
	return errs
}

// nextRequests returns, by leader, at most one batch for each partition.
func (d *directProducer) nextRequests(records []*directRecord) map[int32][]*batch {
	requests := map[int32][]*batch{}
	sizes := map[int32]int{}
	batches := map[partition]*batch{}
	for _, r := range records {
		if r.done {
			continue
		}
		to := partition{r.topic, r.record.Partition}
		b, size := batches[to], recordSize(r.record)
		if b == nil {
			size += recordOverhead + len(r.topic)
		}
		if r.after != nil && !r.after.stored {
			if r.previous == nil || r.previous.done {
				r.done = true
				r.result = errBehind
			}
			if r.done || b == nil || r.previous.batch != b {
				continue
			}
		}
		if sizes[r.leader] > 0 && sizes[r.leader]+size > d.maxBytes || b != nil && len(b.records) >= b.records[0].maxBatch {
			continue
		}
		if b == nil {
			b = &batch{partition: to}
			batches[to] = b
			requests[r.leader] = append(requests[r.leader], b)
		}
		r.batch = b
		b.records = append(b.records, r)
		sizes[r.leader] += size
	}
	return requests
}

// produceByName is a request that names its topics, which later versions identify by id.
type produceByName struct{ *kmsg.ProduceRequest }

func (produceByName) MaxVersion() int16 { return 12 }

// send makes one request, and sets the results of its records.
func (d *directProducer) send(ctx context.Context, leader int32, batches []*batch, uncompressed bool, progress func()) {
	request := kmsg.NewPtrProduceRequest()
	request.Acks = -1
	request.TimeoutMillis = int32(d.timeout.Milliseconds()) //nolint:gosec // the client has checked it
	compressor, metrics := d.compressor, make([]kgo.ProduceBatchMetrics, len(batches))
	if uncompressed {
		compressor = nil
	}
	slices.SortFunc(batches, func(a, b *batch) int { return cmp.Compare(a.topic, b.topic) })
	for i, b := range batches {
		if i == 0 || b.topic != batches[i-1].topic {
			request.Topics = append(request.Topics, kmsg.ProduceRequestTopic{Topic: b.topic})
		}
		topic, data := &request.Topics[len(request.Topics)-1], []byte(nil)
		data, metrics[i] = encodeBatch(b.records, compressor)
		topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{Partition: b.index, Records: data})
	}
	response, failure := d.client.Broker(int(leader)).Request(ctx, produceByName{request})
	answers := map[partition]kmsg.ProduceResponseTopicPartition{}
	if produced, ok := response.(*kmsg.ProduceResponse); ok && failure == nil {
		for _, topic := range produced.Topics {
			for _, p := range topic.Partitions {
				answers[partition{topic.Topic, p.Partition}] = p
			}
		}
	}
	for i, b := range batches {
		answer, answered := answers[b.partition]
		err := kerr.ErrorForCode(answer.ErrorCode)
		switch {
		case !answered:
			err = fmt.Errorf("broker %d: %w", leader, cmp.Or(failure, errUnconfirmed))
			d.router.forget(b.topic)
		case err == nil:
			progress()
			eachHook(d.hooks, func(h kgo.HookProduceBatchWritten) {
				h.OnProduceBatchWritten(d.link.broker(leader), b.topic, b.index, metrics[i])
			})
		case !isRejection(err):
			d.router.forget(b.topic)
		}
		b.finish(answer.BaseOffset, err)
	}
}

func (b *batch) finish(offset int64, err error) {
	split := len(b.records) > 1 && isRejection(err)
	for i, r := range b.records {
		if split {
			r.maxBatch = len(b.records) / 2
			continue
		}
		r.done = true
		r.result = err
		r.stored = err == nil
		if r.stored {
			r.record.Offset = offset + int64(i)
		}
	}
}

// eachHook calls the hooks that Client.Produce would.
func eachHook[H any](hooks []kgo.Hook, call func(H)) {
	for _, hook := range hooks {
		if h, ok := hook.(H); ok {
			call(h)
		}
	}
}
