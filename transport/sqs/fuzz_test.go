package sqs

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"testing"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

const sampleEnvelope = `{"Type":"Notification","MessageId":"1","TopicArn":"arn:t","Message":"m","MessageAttributes":{"a":{"Type":"Binary","Value":"AA=="}}}`

func received(text string, attributes map[string]string) *transport.Message {
	m := types.Message{MessageId: new("id"), Body: &text, MessageAttributes: map[string]types.MessageAttributeValue{}}
	for name, value := range attributes {
		m.MessageAttributes[name] = types.MessageAttributeValue{StringValue: &value}
	}
	decoded, _ := decode(m, func(string) string { return "unknown" })
	return decoded
}

func FuzzRoundTrip(f *testing.F) {
	f.Add("id", "name", "value", []byte(sampleEnvelope))
	f.Add(" ", attributeBody, bodyEmpty, []byte{0xff})
	f.Add("\uffff", "", "", []byte{})
	f.Fuzz(func(t *testing.T, id, name, value string, body []byte) {
		m := &transport.Message{ID: id, Topic: "a.b", Headers: map[string]string{name: value}, Body: body}
		c, err := new(Transport).encode(m)
		if err != nil || id == "" || !utf8.ValidString(id) || !utf8.ValidString(name) || !utf8.ValidString(value) {
			return // Publish refuses these
		}
		attributes := map[string]any{}
		for name, value := range c.attributes {
			attributes[name] = map[string]string{"Type": attributeType, "Value": value}
			if !isText(value) || !isText(c.text) {
				t.Fatalf("AWS would refuse %q", c)
			}
		}
		wrapped, err := json.Marshal(map[string]any{"Type": "Notification", "TopicArn": "arn:t", "Message": c.text, "MessageAttributes": attributes})
		if err != nil {
			t.Fatal(err)
		}
		for _, got := range []*transport.Message{received(c.text, c.attributes), received(string(wrapped), nil)} {
			if !bytes.Equal(got.Body, body) || !maps.Equal(got.Headers, broker.Headers(m)) {
				t.Fatalf("sent %+v, got %+v", m, got)
			}
		}
	})
}

func FuzzDecode(f *testing.F) {
	f.Add(sampleEnvelope, "a", "b")
	f.Add("!", attributeHeaders, "null")
	f.Fuzz(func(t *testing.T, text, name, value string) {
		if m := received(text, map[string]string{name: value}); m.ID == "" || m.Topic == "" {
			t.Fatalf("got %+v", m)
		}
	})
}

func FuzzPolicy(f *testing.F) {
	for _, policy := range []string{"", "null", `{"Statement":{"Sid":[]}}`, `{"Statement":[{"Sid":"s"},7]}`} {
		f.Add(policy)
	}
	f.Fuzz(func(t *testing.T, policy string) {
		once, err := withStatement(policy, statement{"Sid": "s"})
		if err != nil {
			return
		}
		if twice, err := withStatement(once, statement{"Sid": "s"}); err != nil || twice != once || !json.Valid([]byte(once)) {
			t.Fatalf("%q became %q, and then %q: %v", policy, once, twice, err)
		}
	})
}

func FuzzNamesAndTags(f *testing.F) {
	f.Add("a.b", "a-b")
	f.Add("a.=41."+string(bytes.Repeat([]byte("é"), 100)), "a_2Db")
	valid := regexp.MustCompile(`^[\w-]{1,75}\.fifo$`)
	f.Fuzz(func(t *testing.T, a, b string) {
		if transport.CheckTopic(a) != nil || transport.CheckTopic(b) != nil {
			return
		}
		tr := new(Transport)
		if name := tr.queueName(a); !valid.MatchString(name) || a != b && name == tr.queueName(b) {
			t.Fatalf("%q is named %q, and %q %q", a, name, b, tr.queueName(b))
		}
		tags := listTags(tagPatterns, []string{a, b}, nil)
		if patterns := tagged(tags, tagPatterns); !broker.MatchAny(patterns, a) || !broker.MatchAny(patterns, b) {
			t.Fatalf("%q and %q became %q", a, b, tags)
		}
	})
}
