package kafka

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// Positions in a record batch. The length and the checksum each cover all that follows them.
	batchLengthAt, batchChecksumAt = 8, 17
	// recordFraming is an upper bound for the framing of a record within a batch.
	recordFraming = 36
)

// recordSize returns an upper bound for the bytes that a record adds to a batch.
func recordSize(r *kgo.Record) int {
	size := recordFraming + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += headerOverhead + len(h.Key) + len(h.Value)
	}
	return size
}

// encodeBatch returns a record batch without a producer id. The compressor may be nil.
//
//nolint:gosec // sizes are within Config.MaxMessageBytes, and a codec has three bits
func encodeBatch(records []*directRecord, compressor kgo.Compressor) ([]byte, kgo.ProduceBatchMetrics) {
	first, size := records[0].record.Timestamp.UnixMilli(), 0
	for _, r := range records {
		size += recordSize(r.record)
	}
	b := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1, Magic: 2, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, FirstTimestamp: first,
		NumRecords: int32(len(records)), LastOffsetDelta: int32(len(records) - 1), Records: make([]byte, 0, size),
	}
	var scratch []byte
	var headers []kmsg.Header
	for i, r := range records {
		headers = headers[:0]
		for _, h := range r.record.Headers {
			headers = append(headers, kmsg.Header{Key: h.Key, Value: h.Value})
		}
		at := r.record.Timestamp.UnixMilli()
		b.MaxTimestamp = max(b.MaxTimestamp, at)
		one := kmsg.Record{TimestampDelta64: at - first, OffsetDelta: int32(i), Key: r.record.Key, Value: r.record.Value, Headers: headers}
		scratch = one.AppendTo(scratch[:0]) // starts with a length of zero, in one byte
		b.Records = append(binary.AppendVarint(b.Records, int64(len(scratch)-1)), scratch[1:]...)
	}
	metrics := kgo.ProduceBatchMetrics{NumRecords: len(records), UncompressedBytes: len(b.Records)}
	if compressor != nil {
		if data, codec := compressor.Compress(new(bytes.Buffer), b.Records); codec > kgo.CodecNone && data != nil && len(data) < len(b.Records) {
			b.Records = data
			b.Attributes = int16(codec)
			metrics.CompressionType = uint8(codec)
		}
	}
	metrics.CompressedBytes = len(b.Records)
	data := b.AppendTo(make([]byte, 0, recordOverhead+len(b.Records)))
	binary.BigEndian.PutUint32(data[batchLengthAt:], uint32(len(data[batchLengthAt+4:])))
	binary.BigEndian.PutUint32(data[batchChecksumAt:], crc32.Checksum(data[batchChecksumAt+4:], crc32.MakeTable(crc32.Castagnoli)))
	return data, metrics
}
