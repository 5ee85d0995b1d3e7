package rocketmq

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/transport"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

func TestAddressForms(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{
		"":                               "localhost:9876",
		" \"b:1;a:2;\"\r\n":              "a:2,b:1",
		"a; b":                           "a:9876,b:9876",
		"rocketmqs://u:s;e,c@[::1],b:2/": "[::1]:9876,b:2",
	} {
		if tr := New(Config{URL: url}); tr.invalid != nil || tr.Traits().Destination != "rocketmq://"+want+"/gocap" {
			t.Errorf("%q gives %s and %v", url, tr.Traits().Destination, tr.invalid)
		}
	}
	got, err := New(Config{URL: "rocketmq://u:s;e,c%2F@a;b"}).dialer.Credentials(t.Context())
	if err != nil || got.AccessKey != "u" || got.SecretKey != "s;e,c/" {
		t.Errorf("the credentials are %+v, %v", got, err)
	}
}

func TestInvalidConfigNamesItsField(t *testing.T) {
	t.Parallel()
	for field, configs := range map[string][]Config{
		//nolint:gosec // no real password
		"URL":             {{URL: "amqp://u:s3cret@a"}, {URL: "rocketmq://u:s3cret/x@a"}, {URL: "rocketmq://s3cret@a"}, {URL: "u:s3cret"}, {URL: "a/topic"}, {URL: "a?tls=1"}},
		"Topic":           {{Topic: "a.b"}, {Topic: strings.Repeat("a", 119)}},
		"Queues":          {{Queues: -1}},
		"RefreshInterval": {{RefreshInterval: 5}, {RefreshInterval: time.Hour}},
		"MaxMessageBytes": {{MaxMessageBytes: 16 << 20}},
		"Groups":          {{Groups: map[string]string{"g.v1": "a.b"}}},
		"KeyQueues":       {{KeyQueues: map[string]string{"gocap": "a"}}, {KeyQueues: map[string]string{"gocap": ""}}},
		"Routes": {
			{Routes: map[string]Route{"a.*": {"t", ""}}},
			{Routes: map[string]Route{"a": {"", "A"}}},
			{Routes: map[string]Route{"a": {"t", "A || B"}}},
			{Routes: map[string]Route{"a": {"t", "*"}}},
			{Routes: map[string]Route{"a": {"gocap", ""}}},
			{Routes: map[string]Route{"a": {"t", "A"}, "b": {"t", "A"}}},
		},
	} {
		for _, cfg := range configs {
			tr := New(cfg)
			err := tr.usable()
			if err == nil || errors.Is(err, transport.ErrUnavailable) || !strings.Contains(err.Error(), "Config."+field) ||
				strings.Contains(err.Error()+tr.Traits().Destination, "s3cret") {
				t.Errorf("%+v gives %v", cfg, err)
			}
		}
	}
}

func FuzzKeyQueues(f *testing.F) {
	f.Add("b:8; a:4;", "key")
	f.Fuzz(func(t *testing.T, text, key string) {
		keys, err := parseKeyQueues(text)
		if err != nil || len(keys) == 0 {
			return
		}
		again, err := parseKeyQueues(keys.String())
		if q := keys.at("t", keyHash(key)); err != nil || q.Broker == "" || q.ID < 0 || q != again.at("t", keyHash(key)) {
			t.Errorf("%q gives %v, and comes back as %v, %v", text, q, again, err)
		}
	})
}

// A proxy in local mode names its gRPC port as the address of its broker.
func TestGRPCPortIsRefused(t *testing.T) {
	t.Parallel()
	tr := New(Config{Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() { _, _ = server.Write([]byte("\x00\x00\x12\x04\x00\x00\x00\x00\x00")) }()
		return client, nil
	}})
	defer func() { _ = tr.Close() }()
	if err := tr.Verify(t.Context()); err == nil || errors.Is(err, transport.ErrUnavailable) || !strings.Contains(err.Error(), "cluster mode") {
		t.Errorf("Verify returned %v", err)
	}
}
