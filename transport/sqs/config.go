package sqs

import (
	"cmp"
	"errors"
	"log/slog"
	"regexp"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Config configures a Transport. AWS and Account are required; other zero values select the defaults.
type Config struct {
	// AWS is the SDK's configuration, with a region and credentials. A timeout of its HTTP
	// client must exceed the 20 s of a long poll.
	AWS aws.Config
	// Account is the 12-digit id of the account that owns the topics and queues.
	Account string
	// Prefix is put before the name of every topic and queue. It has up to 40 letters, digits,
	// hyphens and underscores.
	Prefix string
	// Topic, if set, is one SNS topic for all topics, which allows wildcards and keeps the order
	// across topics. Every queue then gets every message. By default each topic has its own.
	Topic string
	// Existing uses topics, queues and subscriptions that others have created, and changes none.
	// It needs only the permissions to send and receive.
	Existing bool
	// DotNetCAP selects the names and the standard queues of .NET CAP, which have no order.
	DotNetCAP bool
	// Lease is the visibility timeout: how long the messages of a crashed receiver wait for
	// another. It is a whole number of seconds, and defaults to 30 s. It grows while requests are slow.
	Lease time.Duration
	// RefreshInterval is how often known queues and subscriptions are checked again. In that time a
	// bus lists the subscriptions of up to 10 topics that it receives and 10 that it sends, so with
	// more topics each is checked less often. Defaults to 30 s.
	RefreshInterval time.Duration
	// AllowLoss lets a message count as sent when AWS throttles or fails the check that its topic
	// still has a subscription. By default, it waits in the outbox.
	AllowLoss bool
	// Destination replaces Traits.Destination, on which the instances of a service must agree.
	Destination string
	// Logger reports lost messages. Defaults to slog.Default().
	Logger *slog.Logger
}

var (
	accountPattern = regexp.MustCompile(`^[0-9]{12}$`)
	prefixPattern  = regexp.MustCompile(`^[\w-]{0,40}$`)
)

func (c Config) withDefaults() Config {
	c.Lease = cmp.Or(c.Lease, 30*time.Second)
	c.RefreshInterval = cmp.Or(c.RefreshInterval, 30*time.Second)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return c
}

func (c Config) validate() error {
	errs := []error{
		broker.CheckDuration("Lease", c.Lease, time.Second),
		broker.CheckDuration("RefreshInterval", c.RefreshInterval, 10*time.Millisecond),
	}
	refuse := func(bad bool, text string) {
		if bad {
			errs = append(errs, errors.New(text))
		}
	}
	refuse(c.AWS.Region == "", "Config.AWS has no region; load it with the SDK's config.LoadDefaultConfig, and set AWS_REGION")
	refuse(c.AWS.Credentials == nil, "Config.AWS has no credentials; load it with the SDK's config.LoadDefaultConfig")
	refuse(!accountPattern.MatchString(c.Account), "Config.Account must be the 12-digit id of the AWS account")
	refuse(!prefixPattern.MatchString(c.Prefix), "Config.Prefix may have up to 40 letters, digits, hyphens and underscores")
	refuse(c.Topic != "" && transport.CheckTopic(c.Topic) != nil, "Config.Topic is not a valid topic")
	refuse(c.DotNetCAP && c.Topic != "", "Config.DotNetCAP excludes Config.Topic: CAP has one SNS topic per topic")
	refuse(c.Lease%time.Second != 0 || c.Lease > time.Hour, "Config.Lease must be a whole number of seconds, and at most an hour")
	return errors.Join(errs...)
}

// cacheAge is how long a receiver trusts its group's patterns, and a sender that a topic has no
// subscription or cannot be checked. It keeps those requests within their quotas.
func (c Config) cacheAge() time.Duration { return min(time.Second, c.RefreshInterval/10) }
