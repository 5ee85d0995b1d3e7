package pulsar

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	escapeMarker = "--"
	// reservedPrefix starts the names of the transport's own topics, and of those of other versions.
	reservedPrefix = "gocap--."
	// systemPrefix starts the names of the broker's own topics and subscriptions.
	systemPrefix    = "__"
	partitionMarker = "-partition-"
	headerCAPKey    = "cap-pulsar-key"
	// Upper bounds for the framing of a batch with one message, and of each header.
	messageOverhead, headerOverhead = 256, 16
)

// escape returns a name for a topic or subscription that has no special meaning to the broker
// or in a URL. broker.Unescape reverses it.
func escape(s string) string {
	name := broker.Escape(s, escapeMarker, func(b byte) bool {
		return broker.IsWordByte(b) || b >= utf8.RuneSelf || strings.IndexByte(".=: ", b) >= 0
	})
	escapeAt := func(i int) { name = fmt.Sprintf("%s%s%02X%s", name[:i], escapeMarker, name[i], name[i+1:]) }
	if strings.HasSuffix(name, " ") {
		escapeAt(len(name) - 1)
	}
	for i := strings.Index(name, partitionMarker); i >= 0; i = strings.Index(name, partitionMarker) {
		escapeAt(i + len(partitionMarker) - 2)
	}
	if name == "." || name == ".." || strings.HasPrefix(name, " ") || strings.HasPrefix(name, reservedPrefix) || strings.HasPrefix(name, systemPrefix) {
		escapeAt(0)
	}
	return name
}

// pulsarTopic returns the name, within the namespace, of the Pulsar topic that carries a topic.
func (t *Transport) pulsarTopic(topic string) string {
	if t.cfg.Topic != "" {
		return t.prefix + t.cfg.Topic
	}
	return t.prefix + escape(t.localName(topic))
}

func (s *shared) fullName(name string) string { return "persistent://" + s.cfg.Namespace + "/" + name }

func partitionName(topic string, i int) string { return topic + partitionMarker + strconv.Itoa(i) }

// topicOf returns the topic of a partition's full name.
func (t *Transport) topicOf(partition string) string {
	name := strings.TrimPrefix(partition[strings.LastIndexByte(partition, '/')+1:], t.prefix)
	if i := strings.LastIndex(name, partitionMarker); i >= 0 {
		name = name[:i]
	}
	return broker.Unescape(name, escapeMarker)
}

// partitionOf chooses a key's partition as Pulsar's Java client does by default.
func partitionOf(key string, partitions int) int {
	var hash uint32
	for _, unit := range utf16.Encode([]rune(key)) {
		hash = 31*hash + uint32(unit)
	}
	return int(hash&(1<<31-1)) % partitions
}

// Validate implements transport.Validator.
func (t *Transport) Validate(m *transport.Message) error {
	// The client repeats the key and the headers of a batch's first message.
	size := messageOverhead + len(m.Body) + 2*(len(key(m))+broker.HeaderBytes(broker.Headers(m), headerOverhead))
	return cmp.Or(transport.CheckTopic(m.Topic), t.checkTopic(m.Topic), broker.CheckSize(size, t.cfg.MaxMessageBytes))
}

func (t *Transport) checkName(name string) error {
	if t.cfg.DotNetCAP && escape(name) != name {
		return fmt.Errorf("the name %q must be escaped on Pulsar, so .NET CAP would not find it (Config.DotNetCAP)", name)
	}
	return nil
}

func key(m *transport.Message) string {
	return cmp.Or(m.Headers[transport.HeaderKey], m.Headers[headerCAPKey])
}

// encode copies the message, because the client may still hold it after Send has returned.
func encode(m *transport.Message) *pulsargo.ProducerMessage {
	body := append([]byte{}, m.Body...) // never nil, which would be a tombstone
	return &pulsargo.ProducerMessage{Key: key(m), Properties: maps.Clone(broker.Headers(m)), Payload: body}
}

func (t *Transport) decode(m pulsargo.ConsumerMessage, spellings map[string]string) *transport.Message {
	headers := make(map[string]string, len(m.Properties())+1)
	maps.Copy(headers, m.Properties())
	if key := cmp.Or(m.OrderingKey(), m.Key()); key != "" && headers[transport.HeaderKey] == "" {
		if !utf8.ValidString(key) || strings.ContainsRune(key, 0) {
			key = hex.EncodeToString([]byte(key))
		}
		headers[transport.HeaderKey] = key
	}
	topic := headers[transport.HeaderTopic]
	if t.cfg.Topic == "" || topic == "" {
		topic = t.topicOf(m.Topic())
	}
	spelled := cmp.Or(spellings[topic], topic)
	if named := headers[transport.HeaderTopic]; named == topic || t.cfg.DotNetCAP && strings.HasSuffix(named, "/"+topic) {
		headers[transport.HeaderTopic] = spelled // another spelling is not another topic
	}
	return broker.Incoming(spelled, headers, bytes.Clone(m.Payload()), func() string {
		// Ledgers are numbered across a cluster's topics. The time distinguishes clusters.
		id := m.ID()
		return fmt.Sprintf("pulsar/%d/%d/%d/%d", id.LedgerID(), id.EntryID(), max(0, id.BatchIdx()), m.PublishTime().UnixMilli())
	})
}
