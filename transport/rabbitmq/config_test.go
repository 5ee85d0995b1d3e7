package rabbitmq_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestValidateNamesEverything(t *testing.T) {
	t.Parallel()
	if err := rabbitmq.New(rabbitmq.Config{}).Validate(); err != nil {
		t.Errorf("the zero value: %v", err)
	}
	err := rabbitmq.New(rabbitmq.Config{
		URL: "http://host", Hosts: []string{"host"}, Exchange: strings.Repeat("x", 250), Queue: 7, RetryQueueAsIs: true,
		Channels: -1, Window: -1, MaxMessageBytes: -1, WindowBytes: -1, ConfirmTimeout: -1, DialTimeout: -1, RefreshInterval: -1,
		AMQP: wmamqp.Config{
			Publish: wmamqp.PublishConfig{Immediate: true, Transactional: true},
			Consume: wmamqp.ConsumeConfig{NoRequeueOnNack: true, NoWait: true},
		},
	}).Validate()
	wantSetupError(t, err,
		"URL", "Hosts", "Exchange", "Queue", "Channels", "Window", "MaxMessageBytes", "WindowBytes", "ConfirmTimeout", "DialTimeout",
		"RefreshInterval", "Immediate", "Transactional", "NoRequeueOnNack", "NoWait", "RetryQueueAsIs",
	)
	for _, cfg := range []rabbitmq.Config{
		{URL: "amqp://rabbit/", TLS: &tls.Config{MinVersion: tls.VersionTLS12}},
		{AMQP: wmamqp.Config{Connection: wmamqp.ConnectionConfig{TLSConfig: &tls.Config{MinVersion: tls.VersionTLS12}}}},
		{AMQP: wmamqp.Config{Connection: wmamqp.ConnectionConfig{AmqpConfig: &amqp091.Config{TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12}}}}},
	} {
		wantSetupError(t, rabbitmq.New(cfg).Validate(), "amqps://")
		cfg.URL = "amqps://rabbit/"
		must(t, rabbitmq.New(cfg).Validate())
	}
	wantSetupError(t, rabbitmq.New(rabbitmq.Config{Exchange: "a\n", Window: 1 << 30, DialTimeout: 1 << 62}).Validate(), "Exchange", "Window", "DialTimeout")
	quorum := wmamqp.NewNonDurableTopicConfig("", "x", "q")
	wantSetupError(t, rabbitmq.New(rabbitmq.FromWatermill(quorum)).Validate(), "durable")
	must(t, rabbitmq.New(rabbitmq.FromWatermill(wmamqp.NewDurableQueueConfig(""))).Validate())
	wantSetupError(t, rabbitmq.New(rabbitmq.Config{Routes: map[string]rabbitmq.Route{
		"a.*": {Exchange: "x"}, "empty": {}, "long": {Key: strings.Repeat("k", 256)}, "kind": {Exchange: "y", ExchangeType: "fan"},
		"one": {Exchange: "z", ExchangeType: "direct"}, "two": {Exchange: "z", ExchangeType: "topic"},
	}}).Validate(), `"a.*"`, `"empty"`, `"long"`, `"kind"`, `"one"`)
}

// TestNoSecretGetsOut: whatever is printed, logged or returned, the password is
// not in it.
func TestNoSecretGetsOut(t *testing.T) {
	t.Parallel()
	const secret = "s3cret"
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	for _, url := range []string{
		"amqp://guest:" + secret + "@" + closedPort(t) + "/",                         // a closed port
		strings.Replace(testenv.RabbitMQ(t), "guest:guest@", "guest:"+secret+"@", 1), // refused
		"amqp://guest:" + secret + "@ho st/", "amqp://guest:" + secret + "@host:port/", "amqp://gu%est:" + secret + "@host/",
		"amqps://guest:" + secret + "@" + closedPort(t) + "/?heartbeat=" + secret,
	} {
		cfg := rabbitmq.Config{URL: url, Logger: logger}
		tr := rabbitmq.New(cfg)
		t.Cleanup(func() { _ = tr.Close() })
		src := transport.Source{Group: "g", Topics: []string{"a"}, Window: 1}
		declared := tr.Declare(t.Context(), src)
		if !errors.Is(declared, transport.ErrUnavailable) {
			t.Errorf("declare: %v, want ErrUnavailable", declared)
		}
		logger.Info("config", "config", cfg, "transport", tr, "traits", tr.Traits())
		for _, text := range []string{
			fmt.Sprint(declared), fmt.Sprint(tr.Send(t.Context(), []*transport.Message{message("a", "")})), fmt.Sprint(tr.Check(t.Context())),
			fmt.Sprint(tr.Validate()), fmt.Sprintf("%v %+v %#v %s", cfg, cfg, cfg, cfg), fmt.Sprintf("%v %+v %#v", tr, tr, tr), fmt.Sprintf("%+v", tr.Traits()),
		} {
			if strings.Contains(text, secret) {
				t.Errorf("the password is in %q", text)
			}
		}
	}
	if strings.Contains(log.String(), secret) {
		t.Errorf("the password is in the log: %s", log.String())
	}
}

// Subscriptions have no siblings on a transport with that trait.
func TestOnlyWatermillQueuesHaveAQueuePerTopic(t *testing.T) {
	t.Parallel()
	for _, watermill := range []bool{false, true} {
		if got := rabbitmq.New(rabbitmq.Config{WatermillQueues: watermill}).Traits().QueuePerTopic; got != watermill {
			t.Errorf("with WatermillQueues %t, QueuePerTopic is %t", watermill, got)
		}
	}
}
