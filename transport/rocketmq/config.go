package rocketmq

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/address"
	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// DefaultURL is the address of a local name server.
const DefaultURL = "rocketmq://localhost:9876"

// Config configures a Transport. Zero values select the defaults.
type Config struct {
	// URL lists the name servers, or a proxy: rocketmq://key:secret@a:9876,b:9876, with the scheme
	// rocketmqs for TLS. RocketMQ's own form a:9876;b:9876 works too. Defaults to DefaultURL.
	URL string
	// TLS turns on TLS with these settings. Brokers usually register IP addresses, so set its
	// ServerName unless their certificates have those.
	TLS *tls.Config
	// Credentials supplies keys that change, instead of those in URL. It is called for every
	// request, so it should return a cached value.
	Credentials func(ctx context.Context) (Credentials, error)
	// Dial opens the network connections. Defaults to that of net.Dialer.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Topic is the RocketMQ topic for all topics without a route, and begins the names of consumer
	// groups. Services that exchange messages must agree on it. Defaults to "gocap".
	Topic string
	// Queues is the number of queues on each broker, if the transport creates Topic. Defaults to 8.
	Queues int
	// Routes maps topics to existing RocketMQ topics and tags, for sending and receiving.
	Routes map[string]Route
	// Groups names existing consumer groups in full: {"billing.v1": "billing-service"}. A group
	// continues at their offsets once their other clients have stopped. A key includes the version,
	// and an empty name means the default. It must list all groups or none.
	Groups map[string]string
	// KeyQueues fixes the queues among which the keys of a RocketMQ topic are divided:
	// {"gocap": "broker-a:8;broker-b:8"}. By default the name servers keep that list. Set it behind
	// a proxy, or if they have no persistent disks. All publishers of the topic must agree on it.
	KeyQueues map[string]string
	// AllowLoss accepts a broker that confirms a message before it is on a disk or on a replica,
	// as RocketMQ does by default.
	AllowLoss bool
	// RefreshInterval is how often changed brokers and losses are detected. Defaults to 5 s.
	RefreshInterval time.Duration
	// MaxMessageBytes limits a message with its headers, and a received body after decompression.
	// A lower maxMessageSize of the brokers also applies, if the user may read it. Defaults to 4 MiB.
	MaxMessageBytes int
	// Destination replaces the address in Traits.Destination, on which the instances of a
	// service must agree. Set it to the previous value when only the address changes.
	Destination string
	// Logger reports lost messages and unreadable brokers. Defaults to slog.Default().
	Logger *slog.Logger
}

// Credentials identify a user of RocketMQ's access control.
type Credentials struct {
	AccessKey     string // the user's name
	SecretKey     string // its password
	SecurityToken string // only for a cloud's temporary keys
}

// Route is an existing RocketMQ topic and tag. Without a tag, messages are sent with none, and the
// route receives all messages of the topic that no other route takes.
type Route struct {
	Topic string
	Tag   string
}

func (c Config) withDefaults() Config {
	c.URL = cmp.Or(address.Trim(c.URL), DefaultURL)
	c.Topic = cmp.Or(c.Topic, "gocap")
	c.Queues = cmp.Or(c.Queues, 8)
	c.Routes = maps.Clone(c.Routes)
	c.Groups = maps.Clone(c.Groups)
	c.KeyQueues = maps.Clone(c.KeyQueues)
	c.RefreshInterval = cmp.Or(c.RefreshInterval, 5*time.Second)
	c.MaxMessageBytes = cmp.Or(c.MaxMessageBytes, 4<<20)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return c
}

func (c Config) validate() error {
	const nameRule = "must have 1 to %d ASCII letters, digits, hyphens or underscores"
	errs := []error{broker.CheckDuration("RefreshInterval", c.RefreshInterval, 100*time.Millisecond)}
	require := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("invalid Config."+format, args...))
		}
	}
	require(c.RefreshInterval <= time.Minute, "RefreshInterval: it must be at most a minute, because brokers drop silent members")
	require(isName(c.Topic, maxOwnTopicBytes), "Topic: it "+nameRule, maxOwnTopicBytes)
	require(c.Queues > 0 && c.Queues <= remoting.MaxQueues, "Queues: it must be between 1 and %d", remoting.MaxQueues)
	require(c.MaxMessageBytes >= 1<<10 && c.MaxMessageBytes <= 15<<20, "MaxMessageBytes: it must be between 1 KiB and 15 MiB, to fit into a frame")
	taken := map[Route]string{}
	for _, topic := range slices.Sorted(maps.Keys(c.Routes)) {
		route := c.Routes[topic]
		require(transport.CheckTopic(topic) == nil, "Routes: %q must be a topic without wildcards", topic)
		require(isName(route.Topic, maxTopicBytes), "Routes: the RocketMQ topic of %q "+nameRule, topic, maxTopicBytes)
		require(route.Tag == "" || isTag(route.Tag), "Routes: %q must have one tag, or an empty one for all", topic)
		require(taken[route] == "", "Routes: %q and %q have the same RocketMQ topic and tag", taken[route], topic)
		require(route != Route{Topic: c.Topic}, "Routes: %q needs a tag, because other topics share Config.Topic", topic)
		taken[route] = topic
	}
	for group, name := range c.Groups {
		require(name == "" || isName(name, maxGroupBytes), "Groups: the name of %q "+nameRule, group, maxGroupBytes)
	}
	for topic, text := range c.KeyQueues {
		queues, err := parseKeyQueues(text)
		require(err == nil && len(queues) > 0, "KeyQueues: the value of %q must have the form broker-a:8;broker-b:8", topic)
	}
	return errors.Join(errs...)
}

// servers returns the addresses of the name servers, and how to connect to all servers.
func (c Config) servers() (addrs []string, dialer remoting.Dialer, _ error) {
	text := c.URL
	if !strings.Contains(text, "://") {
		text = "rocketmq://" + text
	}
	hostsAt := strings.LastIndexByte(text, '@') + 1
	u, err := address.ParseURL(text[:hostsAt] + strings.ReplaceAll(strings.TrimRight(text[hostsAt:], ";"), ";", ","))
	secret, _ := u.User.Password()
	switch {
	case err != nil:
	case u.Ambiguous:
		err = address.ErrAmbiguous
	case u.Scheme != "rocketmq" && u.Scheme != "rocketmqs", len(u.Path) > 1, u.Query != "", slices.Contains(u.Hosts, ""), u.User != nil && secret == "":
		err = errors.New("it must have the form rocketmq://key:secret@host:9876,host:9876, with optional credentials, and rocketmqs:// for TLS")
	case u.User != nil && c.Credentials != nil:
		err = errors.New("it has credentials, and Config.Credentials is set too")
	}
	if err != nil {
		return nil, dialer, fmt.Errorf("invalid Config.URL: %w", err)
	}
	for _, host := range u.Hosts {
		if _, _, err := net.SplitHostPort(host); err != nil {
			host += ":9876"
		}
		addrs = append(addrs, host)
	}
	dialer = remoting.Dialer{Dial: c.Dial, TLS: c.TLS}
	if u.Scheme == "rocketmqs" && c.TLS == nil {
		dialer.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if u.User != nil || c.Credentials != nil {
		dialer.Credentials = func(ctx context.Context) (remoting.Credentials, error) {
			if c.Credentials == nil {
				return remoting.Credentials{AccessKey: u.User.Username(), SecretKey: secret}, nil
			}
			current, err := c.Credentials(ctx)
			return remoting.Credentials(current), err
		}
	}
	return broker.Union(addrs, nil), dialer, nil
}
