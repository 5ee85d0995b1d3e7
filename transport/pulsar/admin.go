package pulsar

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/capbus/gocap/transport/internal/broker"
)

// maxAdminRequests limits the concurrent requests to one host.
const maxAdminRequests = 8

var errNotPulsar = errors.New("the server at Config.AdminURL does not answer as Pulsar does")

// admin is a client for the few requests to Pulsar's HTTP API that the transport makes.
type admin struct {
	url, namespace string
	token          func() (string, error)
	http           *http.Client
}

func newAdmin(cfg Config) *admin {
	return &admin{url: cfg.AdminURL + "/admin/v2/", namespace: cfg.Namespace, token: cfg.Token, http: &http.Client{
		Transport: &http.Transport{
			TLSClientConfig: cfg.tlsConfig(), TLSHandshakeTimeout: broker.Timeout, IdleConnTimeout: 20 * time.Second,
			MaxConnsPerHost: maxAdminRequests, MaxIdleConnsPerHost: maxAdminRequests,
		},
		CheckRedirect: followRedirect,
	}}
}

// followRedirect passes the token on to the broker that owns a topic.
func followRedirect(next *http.Request, via []*http.Request) error {
	if len(via) >= 10 {
		return errors.New("too many redirects")
	}
	if via[0].URL.Scheme == "https" && next.URL.Scheme != "https" {
		return errors.New("redirected to an address without TLS")
	}
	next.Header = via[0].Header.Clone() //nolint:gosec // the server that names the owner already has the token
	return nil
}

// do decodes the answer to a request into result, which an empty answer leaves unchanged.
func (a *admin) do(ctx context.Context, method, path string, result any) error {
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	if err := retryThrottled(ctx, func() error { return a.exchange(ctx, method, path, result) }); err != nil {
		path, _, _ = strings.Cut(path, "?")
		return fmt.Errorf("admin API: %s: %w", path, err)
	}
	return nil
}

// retryThrottled repeats a request that a rate limit refuses, until ctx ends. Most operations need
// several requests, and might never finish if each refusal made them start again.
func retryThrottled(ctx context.Context, request func() error) error {
	err := request()
	for wait := 50 * time.Millisecond; isThrottled(err); wait = min(2*wait, time.Second/2) {
		if broker.Sleep(ctx, wait+rand.N(wait)) != nil { //nolint:gosec // it only spreads the load
			break
		}
		if next := request(); next == nil || ctx.Err() == nil { // the deadline must not hide the rate limit
			err = next
		}
	}
	return err
}

func (a *admin) exchange(ctx context.Context, method, path string, result any) error {
	request, err := http.NewRequestWithContext(ctx, method, a.url+path, nil)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if a.token != nil {
		token, err := a.currentToken(ctx)
		if err != nil {
			return fmt.Errorf("get a token: %w", err)
		}
		request.Header.Set("Authorization", "Bearer "+token)
		request.Header.Set("X-Pulsar-Auth-Method-Name", "token") // or a refused token would count as anonymous
	}
	response, err := a.http.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		var failure struct{ Reason string }
		_ = json.Unmarshal(body, &failure) // the status is enough
		reason, _, _ := strings.Cut(strings.TrimSpace(failure.Reason), "\n")
		return &statusError{response.StatusCode, reason}
	}
	if len(body) == 0 {
		return nil
	}
	return json.Unmarshal(body, result)
}

// currentToken does not wait for the hook, which takes no context, after ctx has ended.
func (a *admin) currentToken(ctx context.Context) (string, error) {
	var token string
	done := make(chan error, 1)
	go func() {
		var err error
		token, err = a.token()
		done <- err
	}()
	select {
	case err := <-done:
		return token, err
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}

// checkNamespace accepts a role that has permissions only on single topics.
func (a *admin) checkNamespace(ctx context.Context) error {
	var bundles struct{ NumBundles int }
	err := a.do(ctx, http.MethodGet, "namespaces/"+a.namespace+"/bundles", &bundles)
	switch httpStatus(err) {
	case http.StatusForbidden:
		return nil
	case http.StatusUnauthorized:
		return fmt.Errorf("%w (check Config.Token)", err)
	case http.StatusNotFound:
		return fmt.Errorf("%w (create the namespace, or check Config.AdminURL)", err)
	}
	if err == nil && bundles.NumBundles == 0 {
		return errNotPulsar
	}
	return err
}

// onTopic requests a resource of a topic or partition.
func (a *admin) onTopic(ctx context.Context, method, topic, resource string, result any) error {
	return a.do(ctx, method, "persistent/"+a.namespace+"/"+url.QueryEscape(topic)+"/"+resource, result)
}

// partitionStats describes a partition, or a topic that has none.
type partitionStats struct {
	name    string
	missing bool

	MsgInCounter, BytesInCounter                 int64
	BacklogQuotaLimitSize, BacklogQuotaLimitTime int64
	Subscriptions                                map[string]subscriptionStats
}

type subscriptionStats struct {
	IsDurable       bool
	MsgBacklog      int64 // in batches
	BacklogSize     int64
	TotalMsgExpired int64
}

// topicStats has the partitions of a topic in order. It is empty if the topic does not exist.
type topicStats []partitionStats

// keeps reports whether every partition keeps its messages for a subscription.
func (s topicStats) keeps(subscription string) bool {
	for _, partition := range s {
		if !partition.Subscriptions[subscription].IsDurable {
			return false
		}
	}
	return len(s) > 0
}

// subscriptions lists those for which the topic keeps its messages, apart from the broker's own.
func (s topicStats) subscriptions() (names []string) {
	if len(s) == 0 {
		return nil
	}
	for name := range s[0].Subscriptions {
		if s.keeps(name) && name != "__compaction" {
			names = append(names, name)
		}
	}
	return names
}

// stats needs only the permission to produce or to consume.
func (a *admin) stats(ctx context.Context, topic string) (topicStats, error) {
	metadata := struct{ Partitions int }{-1}
	if err := a.onTopic(ctx, http.MethodGet, topic, "partitions", &metadata); isMissing(err) {
		return nil, a.checkNamespace(ctx) // a wrong address must not make topics unroutable
	} else if status := httpStatus(err); status == http.StatusUnauthorized || status == http.StatusForbidden {
		return nil, fmt.Errorf("%w (check Config.Token, and %s)", err, grantRemedy)
	} else if err != nil {
		return nil, err
	}
	if metadata.Partitions < 0 {
		return nil, errNotPulsar
	}
	return a.statsOf(ctx, topic, metadata.Partitions)
}

// statsOf is stats for a known number of partitions.
func (a *admin) statsOf(ctx context.Context, topic string, partitions int) (topicStats, error) {
	if partitions > 0 {
		return a.partitionedStats(ctx, topic, partitions)
	}
	stats, err := a.partitionStats(ctx, topic)
	return topicStats{stats}, err
}

const statsQuery = "?subscriptionBacklogSize=true&excludePublishers=true&excludeConsumers=true"

// partitionedStats reads all partitions with one request. The broker silently omits those that it
// cannot read, which must not look like partitions without subscriptions, so they are read separately.
func (a *admin) partitionedStats(ctx context.Context, topic string, partitions int) (topicStats, error) {
	var all struct{ Partitions map[string]partitionStats }
	if err := a.onTopic(ctx, http.MethodGet, topic, "partitioned-stats"+statsQuery+"&perPartition=true", &all); err != nil && !isMissing(err) {
		return nil, err
	}
	stats := make(topicStats, partitions)
	var omitted []int
	for i := range stats {
		name := partitionName(topic, i)
		partition, found := all.Partitions["persistent://"+a.namespace+"/"+name]
		partition.name = name
		stats[i] = partition
		if !found {
			omitted = append(omitted, i)
		}
	}
	read := func(i int) (err error) {
		stats[i], err = a.partitionStats(ctx, stats[i].name)
		return err
	}
	if len(omitted) == partitions { // an unused topic has none, and one missing partition makes it unroutable
		if err := read(0); err != nil || stats[0].missing {
			return stats, err
		}
		omitted = omitted[1:]
	}
	return stats, cmp.Or(concurrently(omitted, read)...)
}

func (a *admin) partitionStats(ctx context.Context, name string) (partitionStats, error) {
	stats := partitionStats{name: name}
	err := a.onTopic(ctx, http.MethodGet, name, "stats"+statsQuery, &stats)
	if isMissing(err) { // a partition can be created on first use
		stats.missing = true
		err = nil
	}
	return stats, err
}
