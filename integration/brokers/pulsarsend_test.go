//go:build pulsar

package brokers

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/pulsar"
)

func TestPulsarSendsOptionalTopicsToReaders(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"missing", "has a reader", "partitioned", "shared"} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			s, cfg := newPulsarSpace(t), pulsar.Config{}
			s.set("retention", `{"retentionTimeInMinutes":60,"retentionSizeInMB":-1}`)
			read := func() pulsargo.Reader {
				reader, err := s.client().CreateReader(pulsargo.ReaderOptions{Topic: s.name + "/audit", StartMessageID: pulsargo.EarliestMessageID()})
				harness.Must(t, err)
				t.Cleanup(reader.Close)
				return reader
			}
			switch state {
			case "has a reader":
				read()
			case "partitioned":
				s.onTopic(http.MethodPut, "audit/partitions", "2")
			case "shared":
				cfg.Topic = "audit"
				declare(t, s.open(nil, cfg), "g", "order.*")
			}
			tr := s.open(nil, cfg)
			bus := harness.StartBus(t, newStore(), tr, func(o *cap.Options) { o.OptionalTopics = []string{"audit"} })
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "audit", "kept"))
			waitSent(t, bus)
			wantSendError(t, tr, "audit", transport.ErrUnroutable, "no subscription") // for another bus, it is not optional
			ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
			defer cancel()
			m, err := read().Next(ctx)
			harness.Must(t, err)
			if string(m.Payload()) != `"kept"` {
				t.Errorf("the reader got %s", m.Payload())
			}
		})
	}
}

func TestPulsarOptionalTopicThatCannotBeCreated(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	s.set("autoTopicCreation", `{"allowAutoTopicCreation":false}`)
	ctx := transport.ContextWithOptionalTopics(t.Context(), func(string) bool { return true })
	if err := s.open(nil, pulsar.Config{}).Send(ctx, []*transport.Message{newMessage("audit", "")})[0]; !errors.Is(err, transport.ErrUnroutable) {
		t.Errorf("Send returned %v", err)
	}
}

func TestPulsarRequestsDoNotGrowWithPartitions(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	s.onTopic(http.MethodPut, "order.placed/partitions", "32")
	s.onTopic(http.MethodPut, "order.placed/subscription/g.v1", "")
	s.set("permissions/shop", `["produce","consume"]`)
	var requests atomic.Int64
	cfg := pulsar.Config{Token: s.as("shop").Token, RefreshInterval: time.Hour, AdminURL: s.adminGateway(func(string) int { requests.Add(1); return 0 })}
	wantRequests := func(call string, most int64) {
		t.Helper()
		if n := requests.Swap(0); n > most {
			t.Errorf("%s made %d requests, want at most %d", call, n, most)
		}
	}
	tr := s.open(nil, cfg)
	declare(t, tr, "g", "order.placed")
	wantRequests("Declare", 3) // the last asks for the topic's policies
	msgs := make([]*transport.Message, 320)
	for i := range msgs {
		msgs[i] = newMessage("order.placed", "")
		msgs[i].Headers[transport.HeaderKey] = string(rune('A' + i%32))
	}
	harness.Must(t, errors.Join(tr.Send(t.Context(), msgs)...))
	wantRequests("Send", 4)
	n, err := tr.(transport.BacklogCounter).Backlog(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"order.placed"}})
	if err != nil || n < len(msgs)*9/10 || n > len(msgs)*11/10 {
		t.Errorf("the backlog is %d with error %v, want about %d", n, err, len(msgs))
	}
	wantRequests("Backlog", 10)
	tr.Audit(t.Context())
	wantRequests("Audit", 4)

	s.onTopic(http.MethodDelete, "order.placed-partition-31/subscription/g.v1", "")
	wantSendError(t, s.open(nil, cfg), "order.placed", transport.ErrUnroutable, "no subscription")
}

func TestPulsarNoticesADeletionFromOnePartition(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	s.onTopic(http.MethodPut, "order.placed/partitions", "3")
	s.onTopic(http.MethodPut, "order.placed/subscription/g.v1", "")
	tr := s.open(nil, pulsar.Config{RefreshInterval: time.Hour})
	declare(t, tr, "g", "order.placed")
	for range 20 { // a new producer would look up the route
		send(t, tr, "order.placed", "before")
	}
	s.onTopic(http.MethodDelete, "order.placed-partition-2/subscription/g.v1", "")
	time.Sleep(time.Second) // what is sent until then goes with the backlog
	wantSendError(t, tr, "order.placed", transport.ErrUnroutable, "no subscription")
	wantLoss(t, tr, "was deleted with its backlog from the partitions [2]")
	declare(t, tr, "g", "order.placed")
	send(t, tr, "order.placed", "after")
}

func TestPulsarQualifiedNamesOfCAP(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	for i, prefix := range []string{"persistent://" + s.name + "/", s.name + "/"} {
		short := fmt.Sprint("orders", i)
		bus, seen := listen(t, s.open(nil, pulsar.Config{DotNetCAP: true}), prefix+short)
		_, err := s.producer(short).Send(t.Context(), &pulsargo.ProducerMessage{Payload: []byte(`"theirs"`)})
		harness.Must(t, err)
		seen.WaitFor(t, slices.Concat([]string{"theirs"}, harness.PublishRange(t, bus, prefix+short, 0, 1)))
	}
}

// The broker takes the role from the certificate, and refuses both kinds of connection without one.
func TestPulsarClientCertificate(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	s.set("permissions/"+certificateRole, `["produce","consume"]`)
	cfg := s.as("")
	cfg.Token, cfg.Topic = nil, "all"
	roundTrip(t, s.open(nil, cfg))

	// An anonymous client could do anything on this broker.
	cfg.AdminURL, cfg.WithoutAdmin, cfg.Topic = "", true, ""
	wantSendError(t, newPulsarSpace(t).open(nil, cfg), "order.placed", transport.ErrBusy, "grant the role produce")

	cfg.TLS = s.tls.Clone()
	cfg.TLS.Certificates = nil
	withAdmin := s.as("shop")
	withAdmin.TLS = cfg.TLS
	withAdmin.Options = func(o *pulsargo.ClientOptions) { o.TLSConfig = s.tls }
	for _, cfg := range []pulsar.Config{cfg, withAdmin} {
		if s.open(nil, cfg).Check(t.Context()) == nil {
			t.Errorf("a client without a certificate was accepted (WithoutAdmin: %t)", cfg.WithoutAdmin)
		}
	}
}

func TestPulsarRotatedCertificate(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	s.set("permissions/shop", `["produce","consume"]`)
	testCertificateRotation(t, func(m *mutualTLS) transport.Transport {
		addr := m.proxy(harness.PulsarProxy(t, s.Pulsar, new(network).dial))
		return s.open(nil, pulsar.Config{URL: "pulsar+ssl://" + addr, AdminURL: "https://" + addr, TLS: m.client, Topic: "all", Token: func() (string, error) {
			m.logins.Add(1)
			return s.token("shop", time.Now().Add(time.Hour)), nil
		}})
	})
}
