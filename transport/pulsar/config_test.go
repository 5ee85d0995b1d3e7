package pulsar_test

import (
	"crypto/tls"
	"errors"
	"strings"
	"testing"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/pulsar"
)

func TestInvalidConfig(t *testing.T) {
	t.Parallel()
	const admin, secret = "http://127.0.0.1:1", "s3cret"
	token := func() (string, error) { return secret, nil }
	for want, cfg := range map[string]pulsar.Config{
		"AdminURL is required":               {},
		"Config.URL must have the form":      {URL: "pulsar://u:" + secret + "@127.0.0.1:1", AdminURL: admin},
		"pulsar://host:port":                 {URL: "127.0.0.1:1", AdminURL: admin},
		"AdminURL must have the form":        {AdminURL: "http://u:" + secret + "@127.0.0.1:1"},
		"does not start with pulsar+ssl://":  {AdminURL: admin, TLS: new(tls.Config)},
		"the token without TLS":              {URL: "pulsar+ssl://127.0.0.1:1", AdminURL: admin, Token: token},
		"excludes Config.AdminURL":           {AdminURL: admin, WithoutAdmin: true},
		"WithoutAdmin excludes Config.Topic": {Topic: "all", WithoutAdmin: true},
		"DotNetCAP excludes Config.Topic":    {AdminURL: admin, Topic: "all", DotNetCAP: true},
		"Config.Topic is not a valid name":   {AdminURL: admin, Topic: "public/default/all"},
		"tenant/namespace":                   {AdminURL: admin, Namespace: "orders"},
		"Config.RefreshInterval":             {AdminURL: admin, RefreshInterval: 5},
		"Config.MaxMessageBytes":             {AdminURL: admin, MaxMessageBytes: -1},
	} {
		tr := pulsar.New(cfg)
		err := tr.Verify(t.Context())
		if err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, transport.ErrUnavailable) ||
			strings.Contains(err.Error()+tr.Traits().Destination, secret) {
			t.Errorf("Verify returned %v, want a refusal with %q and without the secret", err, want)
		}
		if err := tr.Close(); err != nil {
			t.Error(err)
		}
	}
}
