package pulsar

import (
	"cmp"
	"crypto/tls"
	"errors"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"time"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"
	"github.com/apache/pulsar-client-go/pulsar/auth"

	"github.com/capbus/gocap/internal/address"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// DefaultURL is the address of a local broker.
const DefaultURL = "pulsar://localhost:6650"

// Config configures a Transport. AdminURL or WithoutAdmin is required; other zero values select
// the defaults.
type Config struct {
	// URL is pulsar://host:port or, with TLS, pulsar+ssl://host:port. It may list several hosts,
	// separated by commas. Defaults to DefaultURL.
	URL string
	// AdminURL is the address of the same cluster's HTTP API, such as http://localhost:8080. With
	// it, a message waits in the outbox until its topic has a subscription, and Health shows the
	// backlog and the policies that drop messages.
	AdminURL string
	// WithoutAdmin does without AdminURL. A message whose topic has no subscription then counts
	// as sent, and Pulsar discards it unless the topic has a retention policy.
	WithoutAdmin bool
	// AllowLoss accepts a topic with a message TTL, or with a backlog quota that evicts. Both drop
	// the messages of a group that is stopped or slow.
	AllowLoss bool
	// Namespace is the tenant/namespace of all topics. It must exist. Defaults to "public/default".
	Namespace string
	// Topic, if set, is one Pulsar topic for all topics, which allows wildcards and keeps the order
	// of a key across topics. Every group then reads every message. It needs AdminURL.
	Topic string
	// DotNetCAP leaves the bus version out of topic names, as .NET CAP does. It refuses names that
	// would have to be escaped, and ordered groups, which CAP's batches would break.
	DotNetCAP bool
	// Token returns the current token. It is called concurrently: for each connection, for each
	// request to AdminURL, and when a broker asks for the successor of an expired token.
	Token func() (string, error)
	// TLS applies to URL and AdminURL. By default, servers are verified with the system's roots.
	// Without Token, a client certificate also authenticates the role.
	TLS *tls.Config
	// Options, if set, can change the options of each Pulsar client before it is created, such as
	// ListenerName or MetricsRegisterer. They do not apply to AdminURL. Keep their Logger, and set
	// certificates in TLS.
	Options func(*pulsargo.ClientOptions)
	// RefreshInterval is how often subscriptions, partitions and policies are checked again.
	// Defaults to 30 s.
	RefreshInterval time.Duration
	// MaxMessageBytes limits a message with its headers, which count twice. Keep it within the
	// broker's maxMessageSize. Defaults to 5 MiB, as that does.
	MaxMessageBytes int
	// Destination replaces Traits.Destination, on which the instances of a service must agree.
	// Set it to the previous value when only the address changes.
	Destination string
	// Logger reports lost messages and the client's errors. Defaults to slog.Default().
	Logger *slog.Logger
}

var namespacePattern = regexp.MustCompile(`^[\w=:.-]+/[\w=:.-]+$`)

func (c Config) withDefaults() Config {
	c.URL = cmp.Or(address.Trim(c.URL), DefaultURL)
	c.AdminURL = strings.TrimSuffix(address.Trim(c.AdminURL), "/")
	c.Namespace = cmp.Or(c.Namespace, "public/default")
	c.RefreshInterval = cmp.Or(c.RefreshInterval, 30*time.Second)
	c.MaxMessageBytes = cmp.Or(c.MaxMessageBytes, 5<<20)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return c
}

func (c Config) validate() error {
	errs := []error{broker.CheckDuration("RefreshInterval", c.RefreshInterval, 100*time.Millisecond)}
	refuse := func(bad bool, text string) {
		if bad {
			errs = append(errs, errors.New(text))
		}
	}
	service, ok := parseURL(c.URL, "pulsar", "pulsar+ssl")
	refuse(!ok || len(service.Path) > 1, "Config.URL must have the form pulsar://host:port or pulsar+ssl://host:port; set credentials in Config.Token")
	refuse(ok && c.TLS != nil && service.Scheme != "pulsar+ssl", "Config.TLS is set, but Config.URL does not start with pulsar+ssl://")
	if c.AdminURL != "" {
		admin, ok := parseURL(c.AdminURL, "http", "https")
		refuse(!ok || len(admin.Hosts) > 1, "Config.AdminURL must have the form http://host:port or https://host:port; set credentials in Config.Token")
		refuse(admin.Scheme == "http" && service.Scheme == "pulsar+ssl" && c.Token != nil, "Config.AdminURL would send the token without TLS; use https://")
	}
	refuse(c.AdminURL == "" && !c.WithoutAdmin,
		"Config.AdminURL is required, because Pulsar discards messages that have no subscription; to accept that, set Config.WithoutAdmin")
	refuse(c.AdminURL != "" && c.WithoutAdmin, "Config.WithoutAdmin excludes Config.AdminURL")
	refuse(c.Topic != "" && c.WithoutAdmin, "Config.WithoutAdmin excludes Config.Topic: the patterns of groups are read from the admin API")
	refuse(c.Topic != "" && c.DotNetCAP, "Config.DotNetCAP excludes Config.Topic: CAP has one Pulsar topic per topic")
	refuse(c.Topic != "" && (transport.CheckTopic(c.Topic) != nil || escape(c.Topic) != c.Topic),
		"Config.Topic is not a valid name within a namespace; use its short name, and set Config.Namespace")
	refuse(!namespacePattern.MatchString(c.Namespace), "Config.Namespace must have the form tenant/namespace, without persistent://")
	refuse(c.MaxMessageBytes < 4*messageOverhead, "Config.MaxMessageBytes must be at least 1024")
	return errors.Join(errs...)
}

// parseURL reports whether an address has one of the schemes, hosts, and no credentials.
func parseURL(s string, schemes ...string) (address.URL, bool) {
	u, err := address.ParseURL(s)
	return u, err == nil && slices.Contains(schemes, u.Scheme) && u.User == nil && !u.Ambiguous && u.Query == "" && !slices.Contains(u.Hosts, "")
}

func (c Config) tlsConfig() *tls.Config {
	if c.TLS == nil {
		return &tls.Config{MinVersion: tls.VersionTLS12}
	}
	return c.TLS.Clone()
}

func (c Config) clientOptions(timeout time.Duration, log clientLog) pulsargo.ClientOptions {
	u, _ := address.ParseURL(c.URL)
	options := pulsargo.ClientOptions{
		URL:               u.Scheme + "://" + strings.Join(u.Hosts, ","),
		TLSConfig:         c.tlsConfig(),
		ConnectionTimeout: broker.Timeout / 2,
		OperationTimeout:  timeout,
		KeepAliveInterval: broker.Timeout,
		MemoryLimitBytes:  -1, // the relay limits what is in flight
		Description:       "gocap",
		Logger:            log,
	}
	if c.Token != nil {
		options.Authentication = pulsargo.NewAuthenticationTokenFromSupplier(c.Token)
	} else if hasCertificate(c.TLS) {
		// A broker takes the role from the certificate only if the client names this method. TLSConfig supplies the certificate.
		options.Authentication = pulsargo.NewAuthenticationFromTLSCertSupplier(func() (*tls.Certificate, error) { return new(tls.Certificate), nil })
	}
	if c.Options != nil {
		c.Options(&options)
	}
	return options
}

func hasCertificate(c *tls.Config) bool {
	return c != nil && (len(c.Certificates) > 0 || c.GetClientCertificate != nil)
}

// optionRisks describes the changes of Config.Options that have no effect or hide losses.
func (c Config) optionRisks() (risks []string) {
	o := c.clientOptions(broker.Timeout, clientLog{logger: c.Logger})
	if _, kept := o.Logger.(clientLog); !kept {
		risks = append(risks, "Config.Options replaces the Pulsar client's logger, which detects discarded messages and dropped consumers; use Config.Logger")
	}
	method, _ := o.Authentication.(auth.Provider)
	wantsCertificate := o.TLSCertificateFile != "" || method != nil && method.Name() == "tls"
	if o.TLSConfig != nil && (wantsCertificate && !hasCertificate(o.TLSConfig) || o.TLSTrustCertsFilePath != "" && o.TLSConfig.RootCAs == nil) {
		risks = append(risks, "the Pulsar client ignores the certificates that Config.Options names; set them in Config.TLS")
	}
	return risks
}
