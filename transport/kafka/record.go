package kafka

import (
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/message/recordheader"
	"github.com/capbus/gocap/transport"
)

// positionFormat has the topic, partition, offset and Unix milliseconds. It is a stored format.
const positionFormat = "%s %d %d %d"

// Record describes the Kafka record in which a message arrived.
type Record struct {
	Topic     string // as Kafka names it, so with Config.Prefix
	Partition int32
	Offset    int64
	Time      time.Time
	Key       []byte // nil if it has none; cap.WithBinaryKey publishes it unchanged
}

// RecordOf returns the record of a received message, which is the same in every attempt. It reports
// false if the message came through another transport, or was stored without its position.
func RecordOf(m *transport.Message) (Record, bool) {
	if m == nil {
		return Record{}, false
	}
	position, _ := recordheader.Get(m.Headers, recordheader.KafkaPosition)
	r := Record{Key: recordheader.Key(m.Headers)}
	var millis int64
	if _, err := fmt.Sscanf(position, positionFormat, &r.Topic, &r.Partition, &r.Offset, &millis); err != nil {
		return Record{}, false
	}
	r.Time = time.UnixMilli(millis)
	return r, true
}

// describeIn adds the headers that RecordOf and cap.IsTombstone read.
func (r record) describeIn(headers map[string]string) {
	recordheader.Set(headers, recordheader.KafkaPosition, fmt.Sprintf(positionFormat, r.Topic, r.Partition, r.Offset, r.Timestamp.UnixMilli()))
	recordheader.SetKey(headers, r.Key)
	if r.Value == nil {
		recordheader.MarkTombstone(headers)
	}
}
