package rabbitmq

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

// tlsSettings returns the settings of one connection. The URL supplies what given, which may be nil, leaves
// unset. Its files are read each time, so that they can be rotated.
func tlsSettings(uri amqp091.URI, given *tls.Config) (*tls.Config, error) {
	cfg := cmp.Or(given.Clone(), &tls.Config{MinVersion: tls.VersionTLS12})
	cfg.ServerName = cmp.Or(cfg.ServerName, uri.ServerName, uri.Host)
	if uri.CACertFile != "" && cfg.RootCAs == nil && !cfg.InsecureSkipVerify {
		roots, err := os.ReadFile(uri.CACertFile)
		if err != nil {
			return nil, fmt.Errorf("read the URL's cacertfile: %w", err)
		}
		cfg.RootCAs = x509.NewCertPool()
		cfg.RootCAs.AppendCertsFromPEM(roots) // without any, the handshake fails
	}
	if uri.CertFile != "" && uri.KeyFile != "" && len(cfg.Certificates) == 0 && cfg.GetClientCertificate == nil {
		cert, err := tls.LoadX509KeyPair(uri.CertFile, uri.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("read the URL's certfile and keyfile: %w", err)
		}
		cfg.Certificates = []tls.Certificate{cert}
	}
	return cfg, nil
}
