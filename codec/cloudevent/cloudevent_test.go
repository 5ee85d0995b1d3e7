package cloudevent_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/transport"
)

// integration/foreign compares the layouts with those of the official SDK.

func TestReadNeedsTheRequiredAttributes(t *testing.T) {
	t.Parallel()
	for _, m := range []transport.Message{
		{Body: []byte(`{"specversion":"1.0","id":"1","type":"t"}`)},
		{Body: []byte(`{"specversion":"1.0","id":"1","type":"t","source":"/s","data_base64":"?"}`)},
		{Body: []byte(`{"event":{"specversion":"1.0","id":"1","type":"t","source":"/s"}}`)},
		{Headers: map[string]string{"ce_id": "1", "ce_type": "t", "ce_source": "/s"}},
	} {
		if e, ok := cloudevent.Read(&m); ok {
			t.Errorf("%s %v: read %+v", m.Body, m.Headers, e)
		}
	}
}

func TestReadTakesEveryPrefixInAnyCase(t *testing.T) {
	t.Parallel()
	for _, p := range []string{"ce_", "Ce-", "cloudEvents:", "cloudEvents_"} {
		e, ok := cloudevent.Read(&transport.Message{Body: []byte("hello"), Headers: map[string]string{
			p + "specversion": "1.0", p + "Id": "1", p + "type": "t", p + "source": "/s", p + "tenant": "a", "Content-Type": "text/plain",
		}})
		if !ok || e.ID != "1" || e.Source != "/s" || e.Extensions["tenant"] != "a" || e.DataContentType != "text/plain" || string(e.Data) != "hello" {
			t.Errorf("%s: read %+v", p, e)
		}
	}
}

func TestEncodeRefusesInvalidEvents(t *testing.T) {
	t.Parallel()
	for want, e := range map[string]cloudevent.Event{
		"needs an ID":      {ID: "1", Type: "t"},
		"no URI reference": {ID: "1", Type: "t", Source: "%"},
		"no absolute URI":  {ID: "1", Type: "t", Source: "/s", DataSchema: "order"},
		"cannot name":      {ID: "1", Type: "t", Source: "/s", Extensions: map[string]string{"Tenant-ID": "a"}},
		"is not JSON":      {ID: "1", Type: "t", Source: "/s", Data: []byte("hello")},
	} {
		if _, _, err := e.Encode(cloudevent.Structured); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add([]byte(`{"specversion":"1.0","id":"1","type":"t","source":"/s","n":5,"data":{"a":1}}`))
	f.Add([]byte(`{"specversion":"1.0","id":"1","type":"t","source":"/s","datacontenttype":"a/b","data_base64":"AP8B"}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		e, ok := cloudevent.Read(&transport.Message{Body: body})
		if !ok || e.Validate() != nil {
			return
		}
		e.DataContentType, e.Data = "application/octet-stream", append([]byte{0}, e.Data...)
		for _, mode := range []cloudevent.Mode{cloudevent.Structured, cloudevent.BinaryKafka, cloudevent.BinaryAMQP, cloudevent.BinaryNATS} {
			headers, body, err := e.Encode(mode)
			again, ok := cloudevent.Read(&transport.Message{Headers: headers, Body: body})
			if err != nil || !ok || again.ID != e.ID || again.Source != e.Source || !bytes.Equal(again.Data, e.Data) {
				t.Errorf("%s: %+v became %+v, %v", mode, e, again, err)
			}
		}
	})
}
